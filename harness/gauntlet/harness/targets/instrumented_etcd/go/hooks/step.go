//go:build faketime

package hooks

// etcd in lockstep with the simulator. simulation/etcd/protocol.py describes the messages.
//
// The process has one thread. In a step the clocks move only when read, and goroutines run until all block.

import (
	"encoding/binary"
	"math/rand/v2"
	"os"
	"os/signal"
	"runtime"
	"runtime/metrics"
	"slices"
	"sync"
	"syscall"
)

// Simulated is true in a build for the simulator.
const Simulated = true

const (
	stepHead  = 24
	frameHead = 17
	quantum   = 20000 // locks, selects and switches after which a step ends, so that a busy loop sees time pass

	delayFlag = 1
	holdFlag  = 2
	dumpFlag  = 4
)

var (
	order      = binary.LittleEndian
	output     = make([]byte, 0, 1<<20)
	work       int
	steps      int
	heap              = []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	heapLimit  uint64 = 48 << 20
	lastID     uint32
	terminated []chan<- os.Signal
)

func newID() uint32 {
	lastID++
	return lastID
}

func emit[Data string | []byte](kind byte, id uint32, number int64, data Data) {
	output = order.AppendUint32(append(output, kind), id)
	output = order.AppendUint32(order.AppendUint64(output, uint64(number)), uint32(len(data)))
	output = append(output, data...)
}

func note(line string) { emit('g', 0, 0, line) }

func flush() {
	transfer(syscall.RealWrite, 1, output)
	output = output[:0]
}

// transfer moves the whole buffer. The process ends when the simulator has closed the pipe.
func transfer(move func(int, []byte) (int, error), fd int, buffer []byte) {
	for len(buffer) > 0 {
		if n, err := move(fd, buffer); n > 0 {
			buffer = buffer[n:]
		} else if err != syscall.EINTR {
			exit(0)
		}
	}
}

func exit(code int) {
	sync.GauntletLock, runtime.GauntletTick = nil, nil
	saveCoverage()
	syscall.Exit(code)
}

func tick() {
	if work++; work > quantum {
		runtime.Gosched()
	}
}

func lock(pc uintptr) {
	tick()
	if at := siteOf(pc); at.name != "" {
		at.delay()
		atLock(at)
		if rand.IntN(16) == 0 {
			runtime.Gosched()
		}
	}
}

// Run runs etcd step by step. Outside the simulator the binary is good only for --help and --version.
func Run(etcd func()) {
	if os.Getenv("GAUNTLET_SCHEDULE") == "" {
		etcd()
		return
	}
	syscall.RawSyscall(syscall.SYS_PRCTL, syscall.PR_SET_PDEATHSIG, uintptr(syscall.SIGKILL), 0)
	hookFiles()
	hookNetwork()
	sync.GauntletLock, runtime.GauntletTick = lock, atSelect
	os.HookExit = func(code int) {
		flush()
		exit(code)
	}
	signal.HookNotify = func(channel chan<- os.Signal, signals ...os.Signal) {
		if slices.Contains(signals, os.Signal(syscall.SIGTERM)) {
			terminated = append(terminated, channel)
		}
	}
	head, input := make([]byte, stepHead), []byte(nil)
	for first := true; ; first = false {
		for transfer(syscall.Read, 0, head); head[20]&dumpFlag != 0; transfer(syscall.Read, 0, head) {
			runtime.GauntletDump()
			emit('.', 0, 0, "")
			flush()
		}
		now, size := int64(order.Uint64(head)), int(order.Uint32(head[16:]))
		runtime.GauntletSetClocks(now, int64(order.Uint64(head[8:])))
		input = slices.Grow(input[:0], size)[:size]
		transfer(syscall.Read, 0, input)
		delaying.Store(head[20]&delayFlag != 0)
		setDisk(syscall.Errno(order.Uint16(head[22:])), head[20]&holdFlag != 0)
		work = 0
		if first {
			go func() {
				etcd()
				os.Exit(0)
			}()
		}
		resetSendBuffers()
		dispatch(input)
		if settle() && collected() {
			settle()
		}
		emit('.', 0, runtime.GauntletNext(), "")
		flush()
	}
}

// settle reports whether all goroutines have blocked within the quantum.
func settle() bool {
	for ; work <= quantum && runtime.GauntletNext() == 0; work += 10 {
		runtime.Gosched()
	}
	return runtime.GauntletNext() > 0
}

// collected runs the garbage collector if that is due. Left to itself it would preempt goroutines, also
// inside these hooks, which have no locks.
func collected() bool {
	if steps++; steps%16 > 0 || heapBytes() < heapLimit {
		return false
	}
	runtime.GC()
	heapLimit = max(heapLimit, 3*heapBytes())
	return true
}

func heapBytes() uint64 {
	metrics.Read(heap)
	return heap[0].Value.Uint64()
}

func dispatch(input []byte) {
	for len(input) > 0 {
		kind, id, number := input[0], order.Uint32(input[1:]), int64(order.Uint64(input[5:]))
		end := frameHead + order.Uint32(input[13:])
		switch kind {
		case 'T':
			terminate()
		case 'a':
			arm(string(input[frameHead:end]), number)
		case 's':
			synced(id, syscall.Errno(number))
		default:
			arrived(kind, id, number, input[frameHead:end])
		}
		input = input[end:]
	}
}

func terminate() {
	if len(terminated) == 0 {
		os.Exit(0)
	}
	for _, channel := range terminated {
		select {
		case channel <- syscall.SIGTERM:
		default:
		}
	}
}
