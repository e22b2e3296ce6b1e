package fsm

import (
	"bytes"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Package taskfigures tests the figures through a machine. These tests cover what the machine itself decides.

// nextFigures returns a command that continues from the stored position with one row, and is invalid if there are no new events.
func nextFigures(r rows.Reader, cursor string) *storagev1.Command {
	meta := rows.ReadMeta(r)
	c := &storagev1.PutFigures{
		FromOffset: meta.FiguresOffset, ToOffset: meta.EventOffset, PreviousCursor: meta.FiguresCursor, Cursor: []byte(cursor),
		Rows: []*storagev1.FiguresRow{{Key: append(keys.Figures(meta.ClockMs+bound.HourMS), cursor...), Value: []byte{1 << 3, 1}}},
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
	keepsPosition := len(put.Cursor) > 0 && bytes.Equal(put.Cursor, put.PreviousCursor)
	if rows.ReadMeta(m.s).Quarantine != nil || put.ToOffset == put.FromOffset || keepsPosition {
		return
	}
	m.must(c)
	m.expect(result.FailedPrecondition, c)
}

func TestMalformedFiguresAreRefused(t *testing.T) {
	s := newAuditShard(t, bound.FiguresLevel)
	s.do(createMany(0, 1, s.nowMS))
	for name, damage := range map[string]func(*storagev1.PutFigures){
		"another kind of row": func(c *storagev1.PutFigures) { c.Rows[0].Key = keys.Job("tenant", "job") },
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
	s := newAuditShard(t, bound.FiguresLevel-1)
	s.do(createMany(0, 1, s.nowMS))
	s.do(completeAll(s.do(demandFor(1)).Leases, storagev1.Outcome_OUTCOME_SUCCEEDED))
	query.ScanEndedAttempts(s.rows, 0, 100, func(int64, int) bool { return true }, func(ev *storagev1.Event) { t.Errorf("found %v", ev) })
	if s.do(nextFigures(s.rows, "")).Refusal == nil || s.m.Meta().SucceededTotal != 1 {
		t.Errorf("figures were accepted, or the job did not run: %v", s.m.Meta())
	}
}

func TestEveryFailedAttemptOfARandomLogHasOneEvent(t *testing.T) {
	r := newRecorder(1, bound.MaxLevel)
	r.play(2000)
	s, ended := newMemState(), map[storagev1.Outcome]uint64{}
	m := Open(1, s)
	for i, e := range r.log {
		from := m.Meta().EventOffset
		m.Apply(s, uint64(i+1), e)
		query.ScanEndedAttempts(s, from, from+1, func(int64, int) bool { return true }, func(ev *storagev1.Event) { ended[ev.Ended]++ })
	}
	meta := m.Meta()
	got := [...]uint64{
		ended[storagev1.Outcome_OUTCOME_FAILED] + ended[storagev1.Outcome_OUTCOME_FAILED_FINAL],
		ended[storagev1.Outcome_OUTCOME_LOST], ended[storagev1.Outcome_OUTCOME_TIMED_OUT],
	}
	if want := [...]uint64{meta.FailedTotal, meta.LostTotal, meta.TimedOutTotal}; got != want || got[0] == 0 {
		t.Errorf("the events have %v failed, lost and timed-out attempts, want %v", got, want)
	}
}
