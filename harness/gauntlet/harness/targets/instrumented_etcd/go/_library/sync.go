package sync

// GauntletLock is called before a lock is taken, with the return address in the caller.
var GauntletLock func(pc uintptr)
