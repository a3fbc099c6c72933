package logrus

// A task's log is not a terminal.
func isTerminal(int) bool { return false }
