package fsm

import (
	"bytes"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Package taskfigures tests the figures through a machine. These tests cover what the machine itself decides.

// nextFigures returns a command that continues from the stored position with one row, and is invalid if there are no new events.
func nextFigures(r Reader, cursor string) *storagev1.Command {
	meta := ReadMeta(r)
	c := &storagev1.PutFigures{
		FromOffset: meta.FiguresOffset, ToOffset: meta.EventOffset, PreviousCursor: meta.FiguresCursor, Cursor: []byte(cursor),
		Rows: []*storagev1.FiguresRow{{Key: append(FiguresPrefix(meta.ClockMs+bound.HourMS), cursor...), Value: []byte{1 << 3, 1}}},
	}
	if meta.FiguresBatchEnd != 0 {
		c.ToOffset = meta.FiguresBatchEnd
	}
	return &storagev1.Command{PutFigures: c}
}

// putFigures stores figures, which cannot then be stored again.
func (m *modelTest) putFigures() {
	c := nextFigures(m.s, choose(m, "", "a", "b"))
	put := c.PutFigures
	if ReadMeta(m.s).Quarantine != nil || put.ToOffset == put.FromOffset || len(put.Cursor) > 0 && bytes.Equal(put.Cursor, put.PreviousCursor) {
		return
	}
	m.must(c)
	m.expect(FailedPrecondition, c)
}

func TestMalformedFiguresAreRefused(t *testing.T) {
	s := newAuditShard(t, FiguresLevel)
	s.do(createMany(0, 1, s.nowMS))
	for name, damage := range map[string]func(*storagev1.PutFigures){
		"another kind of row": func(c *storagev1.PutFigures) { c.Rows[0].Key = JobKey("tenant", "job") },
		"no row":              func(c *storagev1.PutFigures) { c.Rows[0] = nil },
		"a malformed value":   func(c *storagev1.PutFigures) { c.Rows[0].Value = []byte{0xff} },
		"future events":       func(c *storagev1.PutFigures) { c.ToOffset++ },
		"no events":           func(c *storagev1.PutFigures) { c.ToOffset = c.FromOffset },
		"another cursor":      func(c *storagev1.PutFigures) { c.PreviousCursor = []byte("a") },
	} {
		c := nextFigures(s.rows, "")
		damage(c.PutFigures)
		if s.do(c).Refusal == nil {
			t.Errorf("%s was accepted", name)
		}
	}
	if refusal := s.do(nextFigures(s.rows, "")).Refusal; refusal != nil {
		t.Error(refusal)
	}
}

func TestAReleasedLevelHasNoFigures(t *testing.T) {
	s := newAuditShard(t, FiguresLevel-1)
	s.do(createMany(0, 1, s.nowMS))
	s.do(completeAll(s.do(demandFor(1)).Leases, storagev1.Outcome_OUTCOME_SUCCEEDED))
	ScanEndedAttempts(s.rows, 0, 100, func(int64, int) bool { return true }, func(ev *storagev1.Event) { t.Errorf("found %v", ev) })
	if s.do(nextFigures(s.rows, "")).Refusal == nil || s.m.Meta().SucceededTotal != 1 {
		t.Errorf("figures were accepted, or the job did not run: %v", s.m.Meta())
	}
}

func TestEveryEndedAttemptHasOneEvent(t *testing.T) {
	r := newRecorder(1, MaxLevel)
	var succeeded, lost, timedOut uint64
	for range 3000 {
		from := ReadMeta(r.s).EventOffset
		r.entry(r.command())
		ScanEndedAttempts(r.s, from, from+1, func(int64, int) bool { return true }, func(ev *storagev1.Event) {
			switch ev.Ended {
			case storagev1.Outcome_OUTCOME_SUCCEEDED:
				succeeded++
			case storagev1.Outcome_OUTCOME_LOST:
				lost++
			case storagev1.Outcome_OUTCOME_TIMED_OUT:
				timedOut++
			}
		})
		r.now += 100
	}
	if m := ReadMeta(r.s); succeeded == 0 || succeeded > m.SucceededTotal || lost != m.LostTotal || timedOut != m.TimedOutTotal {
		t.Errorf("the events have %d successes, %d lost leases and %d timeouts, but the counters are %v", succeeded, lost, timedOut, m)
	}
}
