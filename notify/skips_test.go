package notify

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client"
)

func TestSkippedEventsAreGroupedAcrossOutagesAndRestarts(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var got []string
		var outage error
		next := func(_ context.Context, events []*client.Event) error {
			for _, e := range events {
				if outage == nil {
					got = append(got, fmt.Sprintf("%s: %d from %d", e.GetId(), e.GetSkippedCount(), e.GetScheduledTime().GetSeconds()))
				}
			}
			return outage
		}
		skip := func(n int64) *client.Event {
			at := &timestamppb.Timestamp{Seconds: n}
			return &client.Event{Id: fmt.Sprint(n), Type: skipped, JobId: "a", ScheduledTime: at, SkippedUntil: at, SkippedCount: 1}
		}
		start := func() *SkipGrouper {
			g, err := NewSkipGrouper(next, time.Hour, dir, "alerts")
			if err != nil {
				t.Fatal(err)
			}
			return g
		}
		g := start()
		handle := func(events ...*client.Event) {
			if err := g.Handle(t.Context(), events); !errors.Is(err, outage) {
				t.Fatal(err)
			}
		}

		outage = errors.New("down")
		handle(skip(1), skip(2))
		outage = nil
		handle(skip(1), skip(2))
		handle(skip(3), &client.Event{Id: "dead", Type: dead, JobId: "a"})
		g = start()
		handle(skip(3), skip(4))
		stop := g.Start(t.Context(), slog.New(slog.DiscardHandler))
		time.Sleep(3 * time.Hour)
		stop()
		handle(skip(5))
		if want := []string{"1: 1 from 1", "dead: 0 from 0", "4: 3 from 2", "5: 1 from 5"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
