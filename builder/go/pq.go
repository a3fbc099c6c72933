package pq

import "os"

// A task has no accounts.
func userCurrent() (string, error) {
	if name := os.Getenv("USER"); name != "" {
		return name, nil
	}
	return "", ErrCouldNotDetectUsername
}
