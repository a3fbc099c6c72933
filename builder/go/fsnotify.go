package fsnotify

import "errors"

var errUnsupported = errors.New("fsnotify cannot watch files in WASI")

// Watcher cannot be created, as in the later versions of this package.
type Watcher struct {
	Events chan Event
	Errors chan error
}

func NewWatcher() (*Watcher, error)  { return nil, errUnsupported }
func (*Watcher) Add(string) error    { return errUnsupported }
func (*Watcher) Remove(string) error { return errUnsupported }
func (*Watcher) Close() error        { return nil }
