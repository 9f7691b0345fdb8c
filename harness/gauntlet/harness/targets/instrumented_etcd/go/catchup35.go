//go:build etcd35 && faketime

package main

import (
	"flag"
	"fmt"
	"reflect"
	"slices"
	"unsafe"

	"go.etcd.io/etcd/server/v3/embed"
)

// Before 3.5.14 embed.Config has this setting and no flag for it, so a member would have to miss 5,000 entries
// to need a snapshot. etcdmain keeps its Config private, but another flag points into it.
func init() {
	const name = "experimental-snapshot-catchup-entries"
	flag.HookParse = func(flags *flag.FlagSet, arguments []string) error {
		if other := flags.Lookup("snapshot-count"); other != nil && flags.Lookup(name) == nil {
			offset := int(unsafe.Offsetof(embed.Config{}.SnapshotCount))
			config := (*embed.Config)(unsafe.Add(reflect.ValueOf(other.Value).UnsafePointer(), -offset))
			flags.Uint64Var(&config.SnapshotCatchUpEntries, name, config.SnapshotCatchUpEntries, "")
		}
		if slices.Contains(arguments, "--help") { // etcd's own text leaves it out
			fmt.Println("  --" + name)
		}
		return flag.RealParse(flags, arguments)
	}
}
