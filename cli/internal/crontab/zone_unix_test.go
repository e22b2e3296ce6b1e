//go:build unix

package crontab

import (
	"os"
	"path/filepath"
	"testing"
)

func TestTheHostsZoneComesFromTZ(t *testing.T) {
	link := filepath.Join(t.TempDir(), "localtime")
	if err := os.Symlink("../usr/share/zoneinfo/posix/Asia/Tokyo", link); err != nil {
		t.Fatal(err)
	}
	for setting, want := range map[string]string{
		"": "UTC", "Europe/Berlin": "Europe/Berlin", ":/usr/share/zoneinfo/America/Lima": "America/Lima", ":" + link: "Asia/Tokyo",
		"CET-1CEST,M3.5.0,M10.5.0/3": "",
	} {
		t.Setenv("TZ", setting)
		if got, err := hostZone(); got != want || (err != nil) != (want == "") {
			t.Errorf("TZ=%s: %q, %v; want %q", setting, got, err, want)
		}
	}
}
