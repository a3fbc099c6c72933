// A task has no time zone files, so the program carries them. TZ names the local zone.

package time

import (
	"syscall"
	_ "time/tzdata"
)

func initLocal() {
	localLoc.name = "UTC"
	name, _ := syscall.Getenv("TZ")
	if name != "" && name[0] == ':' {
		name = name[1:]
	}
	if name == "" {
		return
	}
	if zone, err := loadLocation(name, nil); err == nil {
		localLoc = *zone
	}
}
