// A stop of the task arrives as SIGTERM, or as SIGINT if the program takes only that.

package signal

import (
	skep "internal/poll"
	"syscall"
)

func watchStop() {
	skep.Signal = func() bool {
		for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
			handlers.Lock()
			isWanted := handlers.ref[signal] > 0
			handlers.Unlock()
			if isWanted {
				process(signal)
				return true
			}
		}
		return false
	}
	skep.WatchStop()
}
