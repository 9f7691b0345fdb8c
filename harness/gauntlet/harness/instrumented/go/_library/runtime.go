package runtime

// GauntletTick is called at the start of every select statement.
var GauntletTick func()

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
	faketime = gauntletOrigin + monotonic
	gauntletWall = wall - faketime
}

// GauntletNext returns the monotonic time at which another goroutine can run.
func GauntletNext() int64 {
	if !runqempty(getg().m.p.ptr()) || !sched.runq.empty() {
		return faketime - gauntletOrigin
	}
	return timeSleepUntil() - gauntletOrigin
}

// GauntletDump prints all other goroutines. It neither allocates nor schedules, so the run stays the same.
//
//go:nosplit
func GauntletDump() {
	systemstack(func() { tracebackothers(getg().m.curg) })
}

//go:nosplit
func gauntletNow() (int64, int32, int64) {
	wall := faketime + gauntletWall
	return wall / 1e9, int32(wall % 1e9), faketime
}

// GauntletFill stands in for the kernel's random bytes.
func GauntletFill(buffer []byte) {
	for i := range buffer {
		buffer[i] = byte(rand())
	}
}
