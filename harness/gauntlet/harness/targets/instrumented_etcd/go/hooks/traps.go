//go:build faketime

package hooks

// Traps. A site is a place where etcd, raft or bbolt takes a lock, enters a select, or opens, writes, resizes,
// syncs, renames or removes a file.
//
//  1. A site is named KIND:FUNCTION+LINE, with the line counted from the function's first. So a name means the
//     same in another release, unless that function was changed.
//  2. A file operation is named by the server's innermost function, and by its first caller in another package.
//  3. Once the trap is armed, the simulator is told how often each site is visited.
//  4. The goroutine that makes the chosen visit of the armed site sends its stack, and waits as for a sync.
//  5. If the simulator lets it go on with an errno, its file operation fails with that.

import (
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

const (
	mostVisits = 64 // of a site that are counted
	ofEtcd     = "go.etcd.io/"
	ofServer   = ofEtcd + "etcd/server"
)

type trap struct {
	name   string // empty outside etcd
	arming int    // to which visits belongs
	visits int64
}

var (
	armed      string
	armedVisit int64 // 0: no visits are counted
	arming     int
	selects    = map[uintptr]*trap{}
	fileSites  = map[[24]uintptr]*trap{}
	plain      = strings.NewReplacer("/v3.", ".", "(*", "", ")", "", "[...]", "")
)

func arm(site string, visit int64) {
	armed, armedVisit = site, visit
	arming++
}

// visit returns the errno with which the operation is to fail, or 0.
func (t *trap) visit() syscall.Errno {
	if t.arming != arming {
		t.arming, t.visits = arming, 0
	}
	if t.name == "" || t.visits == mostVisits {
		return 0
	}
	t.visits++
	emit('n', 0, t.visits, t.name)
	if t.visits == armedVisit && t.name == armed {
		arm("", 0)
		id, done := newID(), make(chan syscall.Errno, 1)
		syncing[id] = done
		emit('P', id, 0, stack())
		return <-done
	}
	return 0
}

// framesOf returns those of etcd, the innermost first.
func framesOf(callers []uintptr) (found []runtime.Frame) {
	frames := runtime.CallersFrames(slices.Clone(callers))
	for more := true; more; {
		var frame runtime.Frame
		if frame, more = frames.Next(); strings.HasPrefix(frame.Function, ofEtcd) {
			found = append(found, frame)
		}
	}
	return found
}

func function(frame runtime.Frame) string { return path.Base(plain.Replace(frame.Function)) }

func siteName(kind string, frame runtime.Frame) string {
	return kind + ":" + function(frame) + "+" + strconv.Itoa(frame.Line-frame.GauntletStartLine())
}

func stack() string {
	var callers [48]uintptr
	var lines strings.Builder
	for _, frame := range framesOf(callers[:runtime.Callers(2, callers[:])]) {
		lines.WriteString(function(frame) + " " + sourceName(frame.File) + ":" + strconv.Itoa(frame.Line) + "\n")
	}
	return lines.String()
}

func atLock(at *site) {
	if armedVisit == 0 {
		return
	}
	if at.trap == nil {
		at.trap = &trap{name: siteName("lock", at.frame)}
	}
	at.trap.(*trap).visit()
}

func atSelect() {
	if tick(); armedVisit == 0 {
		return
	}
	var caller [1]uintptr
	runtime.Callers(3, caller[:])
	found := selects[caller[0]]
	if found == nil {
		found = &trap{}
		if frames := framesOf(caller[:]); len(frames) > 0 {
			found.name = siteName("select", frames[0])
		}
		selects[caller[0]] = found
	}
	found.visit()
}

func atFile(operation string) syscall.Errno {
	if armedVisit == 0 {
		return 0
	}
	var callers [24]uintptr
	depth := runtime.Callers(2, callers[:])
	found := fileSites[callers]
	if found == nil {
		found = fileSite(operation, framesOf(callers[:depth]))
		fileSites[callers] = found
	}
	return found.visit()
}

// fileSite returns the same trap for all stacks with one name, so that their visits are counted together.
func fileSite(operation string, frames []runtime.Frame) *trap {
	name, home := "", ""
	for _, frame := range frames {
		if !strings.HasPrefix(frame.Function, ofServer) {
			continue
		}
		if home == "" {
			home, name = path.Dir(frame.File), siteName(operation, frame)
		} else if path.Dir(frame.File) != home {
			name += ":" + function(frame)
			break
		}
	}
	for _, other := range fileSites {
		if other.name == name {
			return other
		}
	}
	return &trap{name: name}
}
