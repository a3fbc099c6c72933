// On Linux, a thread polls the network for a scheduler that is never idle. WASI has no such thread,
// so a goroutine that keeps yielding would delay all connections for ever.

package runtime

const (
	// Reading the clock is a call of the node, so most turns skip it.
	turnsPerClockRead = 61
	// In nanoseconds, as on Linux.
	forcedPollPeriod = 10 * 1000 * 1000
)

var (
	schedulerTurns uint32
	lastForcedPoll int64
)

func pollIfDue() {
	schedulerTurns++
	if schedulerTurns%turnsPerClockRead != 0 || !netpollinited() || !netpollAnyWaiters() {
		return
	}
	if now := nanotime(); now-lastForcedPoll >= forcedPollPeriod {
		lastForcedPoll = now
		ready, delta := netpoll(0)
		injectglist(&ready)
		netpollAdjustWaiters(delta)
	}
}
