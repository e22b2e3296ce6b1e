package console

import (
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
)

func TestClockChangesAreFoundToTheSecond(t *testing.T) {
	from := time.Date(2025, 1, 1, 7, 13, 29, 500, time.UTC)
	for name, want := range map[string][]string{
		"Asia/Tokyo":          nil,
		"Europe/Berlin":       {"Sun 30 Mar 2025: clocks go forward from 02:00 to 03:00", "Sun 26 Oct 2025: clocks go back from 03:00 to 02:00"},
		"Australia/Lord_Howe": {"Sun 6 Apr 2025: clocks go back from 02:00 to 01:30", "Sun 5 Oct 2025: clocks go forward from 02:00 to 02:30"},
	} {
		zone, err := cron.LoadZone(name)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, change := range findClockChanges(zone, from, from.Add(clockChangeHorizon)) {
			got = append(got, change.Title)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s has the changes %q, want %q", name, got, want)
		}
	}
}
