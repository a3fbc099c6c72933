package procfs

// A task has no file system of that type.
func isRealProc(string) (bool, error) { return false, nil }
