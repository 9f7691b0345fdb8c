package runtime

// GauntletTick is called at the start of every select statement.
var GauntletTick func()

// Timers fire this many nanoseconds late, as on Linux, so those that are set together share a step.
const gauntletSlack = 50000

var (
	gauntletOrigin int64 // faketime when the machine's monotonic clock shows 0
	gauntletWall   int64 // the wall clock minus faketime
)

// Packages seed generators from the clock as they initialize, so the clock must differ between members by then.
func init() {
	var seed uint64
	for _, digit := range gogetenv("GAUNTLET_SCHEDULE") {
		seed = 10*seed + uint64(digit-'0')
	}
	globalRand.state.Init64([4]uint64{seed})
	mrandinit(&m0)
	gauntletOrigin = faketime + 1e9
	faketime += int64(seed % 1e9)
}

// GauntletSetClocks sets both clocks, in nanoseconds.
func GauntletSetClocks(monotonic, wall int64) {
	faketime = max(faketime, gauntletOrigin+monotonic)
	gauntletWall = wall - gauntletOrigin - monotonic
}

// GauntletNext returns the monotonic time at which another goroutine can run, or 0 if one can now.
func GauntletNext() int64 {
	if runqempty(getg().m.p.ptr()) && sched.runq.empty() {
		if next := timeSleepUntil(); next > faketime {
			return next - gauntletOrigin + gauntletSlack
		}
	}
	return 0
}

// GauntletDump prints all other goroutines. It neither allocates nor schedules, so the run stays the same.
//
//go:nosplit
func GauntletDump() {
	systemstack(func() { tracebackothers(getg().m.curg) })
}

// A reading takes a nanosecond. On Linux no work takes zero time, and etcd relies on that: it resets a ticker
// to a duration that it has measured.
//
//go:nosplit
func gauntletNow() (int64, int32, int64) {
	now, wall := faketime, faketime+gauntletWall
	faketime++
	return wall / 1e9, int32(wall % 1e9), now
}

// GauntletStartLine returns the line at which the frame's function begins.
func (f *Frame) GauntletStartLine() int { return f.startLine }

// GauntletFill stands in for the kernel's random bytes.
func GauntletFill(buffer []byte) {
	for i := range buffer {
		buffer[i] = byte(rand())
	}
}
