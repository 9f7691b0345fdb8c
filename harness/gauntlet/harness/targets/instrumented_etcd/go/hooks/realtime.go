//go:build !faketime

package hooks

import (
	"os"
	"sync"
	"time"
)

// Simulated is true in a build for the simulator.
const Simulated = false

// Run runs etcd in real time. Locks delay while the file GAUNTLET_DELAY_SWITCH exists.
func Run(etcd func()) {
	if chosen != "" {
		sync.GauntletLock = func(pc uintptr) { siteOf(pc).delay() }
		go every(50*time.Millisecond, func() {
			_, err := os.Stat(os.Getenv("GAUNTLET_DELAY_SWITCH"))
			delaying.Store(err == nil)
		})
	}
	if counters != "" {
		go every(250*time.Millisecond, saveCoverage)
	}
	etcd()
}

func every(interval time.Duration, act func()) {
	for ; ; time.Sleep(interval) {
		act()
	}
}

// note does not wait, because a fault may block the log.
func note(line string) { go os.Stderr.WriteString(line) }
