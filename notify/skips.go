package notify

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// SkipGrouper groups repeated "skipped" events for an event handler, as "carillon events
// relay --group-skipped" does. A job's first such event is passed on at once. Those that
// follow within an interval, for the same reason, become one event with the last one's id,
// their whole range and their total count. It is passed on when the interval ends, and so may
// follow later events of its job. Create one with [NewSkipGrouper].
type SkipGrouper struct {
	next     client.EventHandler
	interval time.Duration
	file     stateFile

	// mu guards groups, and is held while next runs.
	mu     sync.Mutex
	groups map[string]skipGroup
}

// skipGroup is stored as JSON, so its field names must not change.
type skipGroup struct {
	// Sent is when an event was last passed on, by the local clock.
	Sent time.Time
	// Held is the encoded event that combines those since then, if there are any.
	Held []byte
	// Until is the scheduled time of the last skipped run, which identifies repeated events.
	Until time.Time
}

// NewSkipGrouper returns a SkipGrouper that keeps the events which it holds back in a file in
// stateDir, named after consumer.
func NewSkipGrouper(next client.EventHandler, interval time.Duration, stateDir, consumer string) (*SkipGrouper, error) {
	g := &SkipGrouper{next: next, interval: interval, groups: map[string]skipGroup{}}
	var err error
	if g.file, err = openState(stateDir, consumer+".skipped", &g.groups); err != nil {
		return nil, err
	}
	return g, nil
}

// Start passes groups on as their intervals end, until ctx ends or stop is called.
func (g *SkipGrouper) Start(ctx context.Context, log *slog.Logger) (stop func()) {
	return runPeriodically(ctx, log, func(ctx context.Context) error { return g.Handle(ctx, nil) })
}

// Handle is the [client.EventHandler] for the consumer.
func (g *SkipGrouper) Handle(ctx context.Context, events []*client.Event) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	groups, now := maps.Clone(g.groups), time.Now()
	var out []*client.Event
	changed := false
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		group := groups[key]
		if now.Sub(group.Sent) < g.interval {
			continue
		}
		delete(groups, key)
		if changed = true; group.Held != nil {
			held := &client.Event{}
			if err := proto.Unmarshal(group.Held, held); err != nil {
				return client.NonRetryable(fmt.Errorf("%s is damaged: %w", g.file, err))
			}
			out, groups[key] = append(out, held), skipGroup{Sent: now, Until: group.Until}
		}
	}
	for _, e := range events {
		// An event with an execution, or without a count, cannot be part of a range.
		if e.GetType() != carillonv1.EventType_EVENT_TYPE_SKIPPED || e.GetExecutionId() != "" || e.GetSkippedCount() == 0 {
			out = append(out, e)
			continue
		}
		key := fmt.Sprintf("%s/%s/%d/%s", e.GetTenant(), e.GetJobId(), e.GetIncarnation(), e.GetReason())
		switch group, known := groups[key]; {
		case !known:
			out, groups[key] = append(out, e), skipGroup{Sent: now, Until: e.GetSkippedUntil().AsTime()}
		case e.GetSkippedUntil().AsTime().After(group.Until):
			if err := group.hold(e); err != nil {
				return client.NonRetryable(fmt.Errorf("%s is damaged: %w", g.file, err))
			}
			groups[key] = group
		}
		changed = true
	}
	if len(out) > 0 {
		if err := g.next(ctx, out); err != nil {
			return err
		}
	}
	if changed {
		if err := g.file.save(groups); err != nil {
			return err
		}
	}
	g.groups = groups
	return nil
}

// hold combines e with the events that the group already holds.
func (group *skipGroup) hold(e *client.Event) (err error) {
	combined := proto.CloneOf(e)
	if group.Held != nil {
		held := &client.Event{}
		if err := proto.Unmarshal(group.Held, held); err != nil {
			return err
		}
		combined.ScheduledTime, combined.SkippedCount = held.GetScheduledTime(), held.GetSkippedCount()+e.GetSkippedCount()
	}
	group.Until = e.GetSkippedUntil().AsTime()
	group.Held, err = proto.Marshal(combined)
	return err
}
