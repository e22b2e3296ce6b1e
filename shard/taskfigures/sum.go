package taskfigures

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// maxStoredSlowest is how many of its slowest runs a row keeps, and maxSlowest is how many a response has.
	maxStoredSlowest = 3
	maxSlowest       = 10
)

// Counts has the numbers of runs, as carillon.v1.RunFigures describes them.
type Counts struct {
	Succeeded, Failed, TimedOut, Lost, Cancelled, Snoozed uint64
	Dead, Retried                                         uint64
}

// Add adds other to c.
func (c *Counts) Add(other Counts) {
	c.Succeeded += other.Succeeded
	c.Failed += other.Failed
	c.TimedOut += other.TimedOut
	c.Lost += other.Lost
	c.Cancelled += other.Cancelled
	c.Snoozed += other.Snoozed
	c.Dead += other.Dead
	c.Retried += other.Retried
}

func (c *Counts) failures() uint64 { return c.Failed + c.TimedOut + c.Lost }

// decided returns the number of runs that succeeded or were failures.
func (c *Counts) decided() uint64 { return c.Succeeded + c.failures() }

func (c *Counts) runs() uint64 { return c.decided() + c.Cancelled + c.Snoozed }

func (c *Counts) failureRate() float64 { return float64(c.failures()) / float64(max(c.decided(), 1)) }

func (c *Counts) count(ev *storagev1.Event) {
	switch ev.Ended {
	case storagev1.Outcome_OUTCOME_SUCCEEDED:
		c.Succeeded++
		return
	case storagev1.Outcome_OUTCOME_SNOOZED:
		c.Snoozed++
		return
	case storagev1.Outcome_OUTCOME_CANCELLED, storagev1.Outcome_OUTCOME_LATE: // a late success is that of a cancelled execution
		c.Cancelled++
		return
	case storagev1.Outcome_OUTCOME_TIMED_OUT:
		c.TimedOut++
	case storagev1.Outcome_OUTCOME_LOST:
		c.Lost++
	default:
		c.Failed++
	}
	switch ev.Type {
	case storagev1.EventType_EVENT_TYPE_DEAD, storagev1.EventType_EVENT_TYPE_POISONED, storagev1.EventType_EVENT_TYPE_STEP_FAILED:
		c.Dead++
	case storagev1.EventType_EVENT_TYPE_CANCELLED:
	default:
		c.Retried++
	}
}

// Sum describes a set of runs. The zero value is empty.
type Sum struct {
	Counts
	RunTime, WaitTime Histogram
	lastMS            int64
}

func (s *Sum) add(ev *storagev1.Event, atMS int64) {
	s.count(ev)
	if hasRunTime(ev) {
		s.RunTime.add(ev.RunMs)
	}
	s.WaitTime.add(ev.WaitMs)
	s.lastMS = max(s.lastMS, atMS)
}

// hasRunTime is false for a lost attempt, whose duration says how long its lease was.
func hasRunTime(ev *storagev1.Event) bool { return ev.Ended != storagev1.Outcome_OUTCOME_LOST }

func (s *Sum) merge(other *Sum) {
	s.Add(other.Counts)
	s.RunTime.merge(&other.RunTime)
	s.WaitTime.merge(&other.WaitTime)
	s.lastMS = max(s.lastMS, other.lastMS)
}

func total(sums []Sum) *Sum {
	sum := &Sum{}
	for i := range sums {
		sum.merge(&sums[i])
	}
	return sum
}

func (s *Sum) mergeRow(row *storagev1.Figures) error {
	s.Add(Counts{row.Succeeded, row.Failed, row.TimedOut, row.Lost, row.Cancelled, row.Snoozed, row.Dead, row.Retried})
	s.lastMS = max(s.lastMS, row.LastMs)
	return errors.Join(s.RunTime.mergeEncoded(row.RunTimes, row.MaxRunMs), s.WaitTime.mergeEncoded(row.WaitTimes, row.MaxWaitMs))
}

func (s *Sum) row(slow slowest) *storagev1.Figures {
	return &storagev1.Figures{
		Succeeded: s.Succeeded, Failed: s.Failed, TimedOut: s.TimedOut, Lost: s.Lost, Cancelled: s.Cancelled, Snoozed: s.Snoozed,
		Dead: s.Dead, Retried: s.Retried, LastMs: s.lastMS, Slowest: encode(&storagev1.SlowRuns{Runs: slow}),
		RunTimes: s.RunTime.encode(), MaxRunMs: s.RunTime.maxMS, WaitTimes: s.WaitTime.encode(), MaxWaitMs: s.WaitTime.maxMS,
	}
}

func (s *Sum) figures() *carillonv1.RunFigures {
	return &carillonv1.RunFigures{
		Runs: s.runs(), Succeeded: s.Succeeded, Failed: s.Failed, TimedOut: s.TimedOut, Lost: s.Lost, Cancelled: s.Cancelled,
		Snoozed: s.Snoozed, Retried: s.Retried, Dead: s.Dead, FailureRate: s.failureRate(),
		RunTime: s.RunTime.figures(), WaitTime: s.WaitTime.figures(),
	}
}

func encode(m interface{ MarshalVT() ([]byte, error) }) []byte {
	encoded, _ := m.MarshalVT() // the generated code returns no errors
	return encoded
}

// slowest lists runs, the slowest first.
type slowest []*storagev1.SlowRun

// hasRoomFor reports whether a run would be among the slowest ones.
func (s slowest) hasRoomFor(runMS int64, limit int) bool {
	return len(s) < limit || runMS > s[len(s)-1].RunMs
}

func (s *slowest) insert(run *storagev1.SlowRun, limit int) {
	i, _ := slices.BinarySearchFunc(*s, run, func(a, b *storagev1.SlowRun) int {
		return cmp.Or(cmp.Compare(b.RunMs, a.RunMs), cmp.Compare(b.EndedMs, a.EndedMs), strings.Compare(a.ExecutionId, b.ExecutionId))
	})
	*s = slices.Insert(*s, i, run)
	*s = (*s)[:min(len(*s), limit)]
}

func (s *slowest) add(ev *storagev1.Event, atMS int64) {
	if !hasRunTime(ev) || !s.hasRoomFor(ev.RunMs, maxStoredSlowest) {
		return
	}
	id := keys.Identity{
		Tenant: ev.Tenant, JobID: ev.JobId, Incarnation: ev.Incarnation, Kind: ev.Kind, NominalMS: ev.NominalMs, Discriminator: ev.Discriminator,
	}
	run := &storagev1.SlowRun{ExecutionId: id.String(), Attempt: ev.Attempt, EndedMs: atMS, RunMs: ev.RunMs, Outcome: int32(ev.Ended)}
	if ev.Type == storagev1.EventType_EVENT_TYPE_LEASED { // the event already has the next attempt's number
		run.Attempt--
	}
	s.insert(run, maxStoredSlowest)
}

func (s *slowest) mergeRow(row *storagev1.Figures, limit int) error {
	if !s.hasRoomFor(row.MaxRunMs, limit) {
		return nil
	}
	var stored storagev1.SlowRuns
	err := stored.UnmarshalVT(row.Slowest)
	for _, run := range stored.Runs {
		s.insert(run, limit)
	}
	return err
}
