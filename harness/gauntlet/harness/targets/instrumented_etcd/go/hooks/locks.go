// Package hooks implements the hooks that the build overlay adds to Go's library.
package hooks

// Lock delays. A site is a line of etcd, raft or bbolt that takes a lock.
//
//  1. GAUNTLET_LOCK_DELAYS names the sites that delay, or a share of all sites, which GAUNTLET_SEED chooses.
//  2. A site's longest delay depends only on the seed and its name, so it survives shrinking.
//  3. A member's delays add up to at most half of the elapsed time, plus one burst. Frequent sites get only
//     part of that, or a site that is reached once in a run would find nothing left.

import (
	"hash/crc32"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	burst      = 500 * time.Millisecond
	infrequent = 600 * time.Millisecond // between two visits of a site
	delayedAt  = "gauntlet: lock delay at "
)

type site struct {
	key     uintptr
	next    *site         // in its bucket
	name    string        // empty outside etcd
	wrapper bool          // a Lock method, so the site is its caller
	longest time.Duration // 0: it does not delay
	visited atomic.Int64
	logged  atomic.Bool
	frame   runtime.Frame
	trap    any // only the simulator has them
}

var (
	chosen   = os.Getenv("GAUNTLET_LOCK_DELAYS")
	delaying atomic.Bool
	started  = time.Now()
	repaid   atomic.Int64               // the time since started at which all delays so far are made up for
	sites    [4093]atomic.Pointer[site] // a hash table that needs no lock itself
)

// Setting returns an environment variable as a number, or 0.
func Setting(name string) int64 {
	value, _ := strconv.ParseInt(os.Getenv(name), 10, 64)
	return value
}

// siteOf must be called by the lock hook itself.
func siteOf(pc uintptr) *site {
	found := lookUp(pc, [3]uintptr{pc})
	if found.wrapper {
		var callers [3]uintptr
		runtime.Callers(4, callers[:])
		found = lookUp(callers[0]+callers[1]<<18+callers[2]<<36+1<<63, callers)
	}
	return found
}

func lookUp(key uintptr, callers [3]uintptr) *site {
	bucket := &sites[key%uintptr(len(sites))]
	first := bucket.Load()
	for each := first; each != nil; each = each.next {
		if each.key == key {
			return each
		}
	}
	fresh := newSite(slices.Clone(callers[:]))
	fresh.key, fresh.next = key, first
	bucket.CompareAndSwap(first, fresh) // after a race it is made again
	return fresh
}

func newSite(callers []uintptr) *site {
	fresh, frames := &site{wrapper: true}, runtime.CallersFrames(callers)
	for more := true; more && fresh.wrapper; {
		fresh.frame, more = frames.Next()
		frame := &fresh.frame
		if !strings.HasPrefix(frame.Function, "go.etcd.io/") {
			return &site{}
		}
		method := frame.Function[strings.LastIndexByte(frame.Function, '.')+1:]
		fresh.wrapper = method == "lock" || strings.HasPrefix(strings.TrimPrefix(method, "R"), "Lock")
		fresh.name = sourceName(frame.File) + ":" + strconv.Itoa(frame.Line)
	}
	random := rand.New(rand.NewPCG(uint64(Setting("GAUNTLET_SEED")), uint64(crc32.ChecksumIEEE([]byte(fresh.name)))))
	share, _ := strconv.Atoi(strings.TrimSuffix(chosen, "%"))
	if random.IntN(100) < share || slices.Contains(strings.Split(chosen, ","), fresh.name) {
		fresh.longest = [...]time.Duration{1, 5, 30, 30, 150}[random.IntN(5)] * time.Millisecond
	}
	return fresh
}

// sourceName turns go.etcd.io/etcd/server/v3@v3.7.4/lease/lessor.go into server/lease/lessor.go.
func sourceName(file string) string {
	module, rest, _ := strings.Cut(strings.TrimPrefix(file, "go.etcd.io/"), "@")
	_, rest, _ = strings.Cut(rest, "/")
	return strings.TrimSuffix(strings.TrimPrefix(module, "etcd/"), "/v3") + "/" + rest
}

func (s *site) delay() {
	if s.longest == 0 || !delaying.Load() {
		return
	}
	now := int64(time.Since(started))
	odds, credit := 4, int64(burst/4)
	if now-s.visited.Swap(now) > int64(infrequent) {
		odds, credit = 2, int64(burst)
	}
	// The credit does not depend on the length, or short delays would starve long ones.
	length, before := 1+rand.Int64N(int64(s.longest)), repaid.Load()
	if rand.IntN(odds) > 0 || before-now > credit || !repaid.CompareAndSwap(before, max(before, now)+2*length) {
		return
	}
	if !s.logged.Swap(true) {
		note(delayedAt + s.name + "\n")
	}
	time.Sleep(time.Duration(length))
}
