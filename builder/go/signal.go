// A stop of the task arrives as SIGTERM, or as SIGINT if the program takes only that.

package signal

import (
	skep "internal/poll"
	"syscall"
)

// The runtime's own table has no entries in WASI.
var ignored = map[int]bool{}

func ignore(signal int) {
	ignored[signal] = true
	skep.Signal = deliverStop
}

func watchStop() {
	skep.Signal = deliverStop
	skep.WatchStop()
}

func deliverStop() bool {
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		handlers.Lock()
		isWanted := handlers.ref[signal] > 0
		handlers.Unlock()
		if isWanted {
			process(signal)
			return true
		}
	}
	return ignored[int(syscall.SIGTERM)]
}
