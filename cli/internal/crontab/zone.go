package crontab

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
)

// hostZone returns the IANA name of the host's time zone, in which cron reads schedules. Package time knows only its rules.
func hostZone() (string, error) {
	setting, isSet := os.LookupEnv("TZ")
	names := []string{zoneName(cmp.Or(strings.TrimPrefix(setting, ":"), "UTC"))}
	if !isSet {
		debian, _ := os.ReadFile("/etc/timezone") // most systems have none
		names = []string{zoneName("/etc/localtime"), strings.TrimSpace(string(debian)), "UTC"}
	}
	for _, name := range names {
		if zone, err := cron.LoadZone(name); err == nil && (isSet || isLocal(zone)) {
			return name, nil
		}
	}
	return "", fmt.Errorf("the host's time zone has no known name (TZ is %q); use --zone, such as --zone Europe/Berlin", setting)
}

// zoneName returns the name of the zone in a file such as /usr/share/zoneinfo/Europe/Berlin, or in a link to one. Other text is
// returned as it is.
func zoneName(path string) string {
	if target, err := os.Readlink(path); err == nil && filepath.IsAbs(path) && !strings.Contains(path, "zoneinfo/") {
		path = target
	}
	if _, name, found := strings.Cut(path, "zoneinfo/"); found {
		return strings.TrimPrefix(name, "posix/")
	}
	return path
}

// isLocal reports whether a zone has the host's offset, now and in the other half of the year. The names in /etc are wrong in a
// container that has the host's /etc/localtime mounted over its own.
func isLocal(zone *cron.Zone) bool {
	for _, at := range []time.Time{time.Now(), time.Now().AddDate(0, -6, 0)} {
		_, want := at.Zone()
		if _, offset := zone.Local(at); offset != want {
			return false
		}
	}
	return true
}
