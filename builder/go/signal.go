// A stop of the task arrives as SIGTERM, or as SIGINT if the program takes only that.

package signal

import (
	skep "internal/poll"
	"syscall"
)

// The runtime's own table has no entries in WASI.
var ignored = map[int]bool{}

func init() {
	syscall.Raise = func(signal syscall.Signal) bool { return deliver(signal) || ignored[int(signal)] }
	skep.Signal = func() bool {
		return deliver(syscall.SIGTERM) || deliver(syscall.SIGINT) || ignored[int(syscall.SIGTERM)]
	}
}

// deliver reports whether the program takes the signal.
func deliver(signal syscall.Signal) bool {
	handlers.Lock()
	isWanted := signal < numSig && handlers.ref[signal] > 0
	handlers.Unlock()
	if isWanted {
		process(signal)
	}
	return isWanted
}

func watchStop() { skep.WatchStop() }
