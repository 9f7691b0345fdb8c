package syscall

import "internal/stringslite"

// gauntletHidden reports whether a path describes the real machine.
func gauntletHidden(path string) bool {
	for _, prefix := range [...]string{"/proc/", "/sys/", "/etc/hosts", "/etc/resolv.conf", "/etc/nsswitch.conf"} {
		if stringslite.HasPrefix(path, prefix) {
			return path != "/proc/sys/kernel/ostype" // the same everywhere; a workload signs tokens with it
		}
	}
	return false
}
