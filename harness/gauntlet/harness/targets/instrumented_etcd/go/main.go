// Command etcd is an unchanged etcd server that runs under Gauntlet's hooks.
package main

import (
	"os"

	"gauntlet.invalid/etcd/hooks"
	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	if hooks.Simulated {
		// These collectors describe the real machine.
		prometheus.Unregister(prometheus.NewProcessCollector(prometheus.ProcessCollectorOpts{}))
		prometheus.Unregister(prometheus.NewGoCollector())
	}
	if size := hooks.Setting("GAUNTLET_SEGMENT_BYTES"); size > 0 {
		*segmentBytes = size
	}
	hooks.Run(func() { etcdmain.Main(os.Args) })
}
