// A service whose elected leader issues invoice numbers. No number may be issued twice.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	electionName = "/leader"
	counterKey   = "/invoices/last"
	leaseSeconds = 2
	callTimeout  = time.Second
)

var (
	fenced = flag.Bool("fenced", false, "fix the bug: let etcd check the leadership with every write")
	hang   = flag.Bool("hang", false, "add a bug: take every error for the end of the leadership")
)

func main() {
	flag.Parse()
	endpoints := os.Getenv("ETCDCTL_ENDPOINTS")
	if endpoints == "" {
		log.Fatal("set ETCDCTL_ENDPOINTS to etcd's client URLs, separated by commas")
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(endpoints, ",")})
	if err != nil {
		log.Fatal(err)
	}
	for {
		log.Print("not leading: ", lead(client))
		time.Sleep(100 * time.Millisecond)
	}
}

// lead waits to be elected, then issues numbers until something fails.
func lead(client *clientv3.Client) error {
	session, err := concurrency.NewSession(client, concurrency.WithTTL(leaseSeconds))
	if err != nil {
		return err
	}
	defer session.Close()

	election := concurrency.NewElection(session, electionName)
	if err := election.Campaign(session.Ctx(), strconv.Itoa(os.Getpid())); err != nil {
		return err
	}
	number, err := load(session.Ctx(), client)
	if err != nil {
		return err
	}
	log.Print("leading after invoice ", number)
	for session.Ctx().Err() == nil {
		time.Sleep(200 * time.Millisecond) // prepare the invoice
		number++
		if err := save(client, election, number); err != nil {
			if *hang {
				<-session.Done() // but the session is alive, and keeps the leadership
			}
			return err
		}
		log.Print("issued invoice ", number)
	}
	return errors.New("the session ended")
}

func load(ctx context.Context, client *clientv3.Client) (int, error) {
	response, err := client.Get(ctx, counterKey)
	if err != nil || len(response.Kvs) == 0 {
		return 0, err
	}
	return strconv.Atoi(string(response.Kvs[0].Value))
}

func save(client *clientv3.Client, election *concurrency.Election, number int) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	put := clientv3.OpPut(counterKey, strconv.Itoa(number))

	if !*fenced {
		// The planted bug: the lease may have expired since lead looked at the session.
		_, err := client.Do(ctx, put)
		return err
	}

	stillLeader := clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", election.Rev())
	response, err := client.Txn(ctx).If(stillLeader).Then(put).Commit()
	if err == nil && !response.Succeeded {
		return errors.New("etcd rejected the write of a former leader")
	}
	return err
}
