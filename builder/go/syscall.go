package syscall

// Raise passes a signal to the program, and reports whether the program takes or ignores it.
var Raise = func(Signal) bool { return false }

// Signal 0 only tests whether the process exists.
func survives(signal Signal) bool {
	return signal == 0 || (signal != SIGKILL && Raise(signal))
}
