// Two small services on clientv3, each of which can make mistakes that people have reported of real ones.
// It is built in the module of examples/go-service.
//
//	services mirror [MISTAKE]    follows the keys below /flags/
//	services announce [MISTAKE]  keeps a leased key below /workers/
//	services publish             changes the keys below /flags/
package main

import (
	"context"
	"flag"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const flags = "/flags/"

type service struct {
	*clientv3.Client
	mistake string
	lists   int
}

func main() {
	flag.Parse()
	s := &service{mistake: flag.Arg(1)}
	settings := clientv3.Config{Endpoints: strings.Split(os.Getenv("ETCDCTL_ENDPOINTS"), ",")}
	if s.mistake != "no-pings" {
		settings.DialKeepAliveTime = 10 * time.Second
		settings.DialKeepAliveTimeout = 3 * time.Second
	}
	var err error
	if s.Client, err = clientv3.New(settings); err != nil {
		log.Fatal(err)
	}
	steps := map[string]func() error{"mirror": s.mirror, "announce": s.announce, "publish": s.publish}
	retries := 0
	for range time.Tick(250 * time.Millisecond) {
		if err := steps[flag.Arg(0)](); err == nil {
			retries = 0
		} else if retries++; retries > 20 && s.mistake == "few-retries" {
			time.Sleep(24 * time.Hour)
		}
	}
}

func (s *service) request() (context.Context, context.CancelFunc) {
	return context.WithTimeout(clientv3.WithRequireLeader(s.Ctx()), time.Second)
}

func (s *service) publish() error {
	ctx, done := s.request()
	defer done()
	_, err := s.Put(ctx, flags+strconv.FormatInt(time.Now().UnixMilli(), 36), "on")
	return err
}

// mirror lists the keys, and follows them until its watch ends.
func (s *service) mirror() error {
	ctx, done := s.request()
	defer done()
	listed, err := s.Get(ctx, flags, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	s.lists++
	next := listed.Header.Revision + 1
	if s.mistake == "no-revision" || s.mistake == "no-first-revision" && s.lists == 1 {
		next = 0
	}
	watching := clientv3.WithRequireLeader(s.Ctx())
	if s.mistake == "any-member" {
		watching = s.Ctx()
	}
	for response := range s.Watch(watching, flags, clientv3.WithPrefix(), clientv3.WithRev(next)) {
		err = response.Err()
	}
	return err
}

// announce writes its key, and renews the lease until that is lost.
func (s *service) announce() error {
	ctx, done := s.request()
	defer done()
	granted, err := s.Grant(ctx, 4)
	if err != nil {
		return err
	}
	key := "/workers/" + os.Getenv("GAUNTLET_COPY")
	if _, err := s.Put(ctx, key, "ready", clientv3.WithLease(granted.ID)); err != nil {
		return err
	}
	responses, err := s.KeepAlive(s.Ctx(), granted.ID)
	for range responses {
	}
	if s.mistake == "exits" {
		// The client may give the lease up before it has expired. This call returns when the fault is over.
		s.TimeToLive(s.Ctx(), granted.ID)
		os.Exit(9)
	}
	return err
}
