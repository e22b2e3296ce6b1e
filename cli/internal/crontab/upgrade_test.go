package crontab

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestASpreadIsKeptOnlyDuringADelayThatEnds(t *testing.T) {
	now := time.Date(2030, time.January, 1, 2, 30, 0, 0, time.UTC)
	for fields, want := range map[string]bool{"31 2 * * *": false, "30 2 * * *": true, "20 * * * *": true, "19 2 * * *": false, "*/5 * * * *": false} {
		s := &carillonv1.Schedule{When: &carillonv1.Schedule_Cron{Cron: &carillonv1.Cron{Lines: []string{fields}, Zone: "UTC"}}, Spread: durationpb.New(10 * time.Minute)}
		if end, ok := endOfDelay(s, now); ok != want || ok && !end.After(now) {
			t.Errorf("%q: kept until %s: %t", fields, end, ok)
		}
	}
}
