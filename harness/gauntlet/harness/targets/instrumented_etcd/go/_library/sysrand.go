package sysrand

import "runtime"

var gauntletFill = runtime.GauntletFill
