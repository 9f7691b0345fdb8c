package hooks

import (
	"bytes"
	"os"
	"runtime/coverage"
)

// counters is the file for this process's coverage counters. The metadata goes beside it.
var counters = os.Getenv("GAUNTLET_COUNTERS")

// saveCoverage replaces the file in one step, because the process may be killed at any time.
func saveCoverage() {
	if counters == "" {
		return
	}
	var content bytes.Buffer
	if _, err := os.Stat(counters + ".meta"); err != nil && coverage.WriteMeta(&content) == nil {
		replace(counters+".meta", content.Bytes())
	}
	content.Reset()
	if coverage.WriteCounters(&content) == nil {
		replace(counters, content.Bytes())
	}
}

func replace(path string, content []byte) {
	if os.WriteFile(path+".tmp", content, 0o644) == nil {
		os.Rename(path+".tmp", path)
	}
}
