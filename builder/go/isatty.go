package isatty

// IsTerminal is false, because a task's log is not a terminal.
func IsTerminal(uintptr) bool { return false }

// IsCygwinTerminal is false outside Windows.
func IsCygwinTerminal(uintptr) bool { return false }
