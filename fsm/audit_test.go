package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// auditShard is a shard whose invariants are checked after every command.
type auditShard struct {
	t     *testing.T
	rows  *memState
	m     *Machine
	index uint64
	nowMS int64
}

func newAuditShard(t *testing.T, level uint32) *auditShard {
	s := &auditShard{t: t, rows: newMemState(), nowMS: 1_800_000_000_000}
	s.m = Open(1, s.rows)
	s.do(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1}})
	s.do(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: level}})
	return s
}

func (s *auditShard) do(c *storagev1.Command) result.Result {
	s.t.Helper()
	s.index++
	results, _ := s.m.Apply(s.rows, s.index, &storagev1.Entry{Term: 1, StampMs: s.nowMS, Commands: []*storagev1.Command{c}})
	checkInvariants(s.t, s.rows)
	return results[0]
}

func (s *auditShard) put(records ...*storagev1.AuditRecord) *result.Refusal {
	s.t.Helper()
	return s.do(&storagev1.Command{PutAudit: &storagev1.PutAudit{Records: records}}).Refusal
}

// record returns an intent with the given id, at an offset from the shard's time.
func (s *auditShard) record(id byte, offsetMS int64) *storagev1.AuditRecord {
	return &storagev1.AuditRecord{Id: bytes.Repeat([]byte{id}, bound.AuditIDBytes), AtMs: s.nowMS + offsetMS, Actor: "ann", Count: 1}
}

func (s *auditShard) expect(want ...string) {
	s.t.Helper()
	var got []string
	err := query.ScanAudit(s.rows, []byte{keys.KindAudit}, []byte{keys.KindAudit + 1}, func(_ []byte, rec *storagev1.AuditRecord) bool {
		got = append(got, fmt.Sprintf("%d %s %q %d", rec.Id[0], rec.Actor, rec.Outcome, rec.Count))
		return true
	})
	if err != nil || !slices.Equal(got, want) {
		s.t.Errorf("records are %q (%v), want %q", got, err, want)
	}
}

// A released replica sees the command as an empty one, and must end with the same rows.
func TestLevel1RejectsAuditRecords(t *testing.T) {
	s, released := newAuditShard(t, 1), newAuditShard(t, 1)
	if r := s.put(s.record(1, 0)); r == nil || r.Code != result.FailedPrecondition {
		t.Errorf("the refusal is %v", r)
	}
	released.do(&storagev1.Command{})
	if s.rows.hash() != released.rows.hash() {
		t.Error("the rows differ from those of a replica that does not know the command")
	}
}

func TestAuditRecordsAreStoredNewestFirstWithoutEvents(t *testing.T) {
	s := newAuditShard(t, bound.MaxLevel)
	before, _ := check.Digest(s.rows)
	s.put(s.record(9, -1), s.record(1, 0), s.record(2, 0), s.record(0, 1))
	s.expect(`0 ann "" 1`, `2 ann "" 1`, `1 ann "" 1`, `9 ann "" 1`)
	if after, _ := check.Digest(s.rows); after == before || s.m.Meta().EventOffset != 0 {
		t.Errorf("the digest went from %x to %x, and there are %d events", before, after, s.m.Meta().EventOffset)
	}
}

func TestAnAuditRecordOnlyGainsAnOutcomeAndAHigherCount(t *testing.T) {
	s := newAuditShard(t, bound.MaxLevel)
	intent, outcome, forged := s.record(1, 0), s.record(1, 0), s.record(1, 0)
	outcome.Outcome, outcome.Count = "ok", 3
	forged.Outcome, forged.Actor = "not_found", "bob"
	for _, rec := range []*storagev1.AuditRecord{intent, outcome, intent, forged} {
		s.nowMS++
		s.put(rec)
	}
	s.expect(`1 ann "ok" 3`)
}

func TestAuditRecordsExpireAfter400Days(t *testing.T) {
	s := newAuditShard(t, bound.MaxLevel)
	s.put(s.record(1, 0), s.record(2, -500*bound.DayMS)) // the second comes from a clock that is behind
	housekeep := &storagev1.Command{Housekeep: &storagev1.Housekeep{}}
	s.nowMS += 400*bound.DayMS - 1
	s.do(housekeep)
	s.expect(`1 ann "" 1`, `2 ann "" 1`)
	if s.nowMS++; !rows.HousekeepDue(s.rows, s.nowMS, 0) {
		t.Error("housekeeping is not due")
	}
	s.do(housekeep)
	s.expect()
}

func TestAuditCommandsAreBounded(t *testing.T) {
	s := newAuditShard(t, bound.MaxLevel)
	for name, spoil := range map[string]func(*storagev1.AuditRecord){
		"short id":  func(r *storagev1.AuditRecord) { r.Id = r.Id[1:] },
		"late time": func(r *storagev1.AuditRecord) { r.AtMs = bound.MaxInstantMS + 1 },
		"long text": func(r *storagev1.AuditRecord) {
			r.Detail = strings.Repeat("x", bound.MaxAuditRecordBytes-len(r.Actor)+1)
		},
		"long outcome": func(r *storagev1.AuditRecord) { r.Outcome = strings.Repeat("x", bound.MaxNameBytes+1) },
	} {
		bad := s.record(2, 0)
		if spoil(bad); s.put(s.record(1, 0), bad) == nil {
			t.Errorf("a record with a %s is accepted", name)
		}
	}
	largest := s.record(1, 0)
	largest.Detail = strings.Repeat("x", bound.MaxAuditRecordBytes-len(largest.Actor))
	batch := slices.Repeat([]*storagev1.AuditRecord{largest}, bound.MaxAuditBatch+1)
	if s.put(batch...) == nil {
		t.Error("a batch above the limit is accepted")
	}
	s.expect()
	if r := s.put(batch[1:]...); r != nil {
		t.Errorf("a batch at the limits is refused: %s", r.Message)
	}
}

func TestCheckFindsDamagedAuditRows(t *testing.T) {
	s := newAuditShard(t, bound.MaxLevel)
	s.put(s.record(1, 0))
	for name, damage := range map[string]func(*memState) bool{
		"no expiry row": without(keys.KindExpiry, anyRow),
		"no record":     without(keys.KindAudit, anyRow),
		"wrong key":     changed(keys.KindAudit, func(r *storagev1.AuditRecord) bool { r.AtMs++; return true }),
		"wrong level":   metaChanged(func(m *storagev1.Meta) { m.Level = 1 }),
	} {
		rows, found := s.rows.clone(), false
		damage(rows)
		if check.Shard(rows, func(check.Violation) { found = true }); !found {
			t.Errorf("%s: Check finds nothing", name)
		}
	}
}
