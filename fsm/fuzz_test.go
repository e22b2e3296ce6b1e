package fsm

import (
	"bytes"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// FuzzKeys: no bytes make a parser panic, and what it accepts is what it would write.
func FuzzKeys(f *testing.F) {
	e := &storagev1.Execution{Tenant: "t", JobId: "j", Incarnation: 1, Kind: 1, NominalMs: 5, Template: &storagev1.Template{Queue: "q"}}
	id := keys.IdentityOf(e)
	for _, key := range [][]byte{
		keys.Ready(e), keys.Job("t", "j"), keys.OfExecution(keys.KindHeld, &id), keys.Ended(1, &id, keys.CharSchedule), keys.Late(1, &id, 2), keys.LeaseTimer(5, 1),
		keys.ExecutionTimer(5, keys.TimerRetry, &id), keys.JobTimer(5, keys.TimerOneShot, "t", "j"), keys.Leased(7), keys.Expiry(5, keys.ExpireDead, []byte("x")),
	} {
		f.Add(key, []byte(nil))
	}
	f.Fuzz(func(t *testing.T, key, value []byte) {
		if ref, err := query.DecodeReady(key); err == nil {
			prefix := keys.ReadyStreamPrefix(ref.Queue, ref.Priority, ref.Tenant, ref.FairnessKey)
			if !bytes.HasPrefix(key, prefix) {
				t.Fatalf("%q is not in its stream %q", key, prefix)
			}
		}
		if id, ok := keys.ParseExecution(key, keys.KindHeld); ok && !bytes.Equal(keys.OfExecution(keys.KindHeld, &id), key) {
			t.Fatalf("%q is read as %v", key, id)
		}
		if ref, ok := keys.ParseEnded(key); ok && ref.Char != keys.CharLate && !bytes.Equal(keys.Ended(ref.Bucket, &ref.ID, ref.Char), key) {
			t.Fatalf("%q is read as %v", key, ref)
		}
		if tenant, jobID, ok := keys.ParseJob(key, keys.KindJob); ok && !bytes.Equal(keys.Job(tenant, jobID), key) {
			t.Fatalf("%q is read as %q %q", key, tenant, jobID)
		}
		_, _ = rows.DecodeTimer(key, value)
		_, _ = rows.DecodeStop(value)
		_, _ = rows.FieldVarint(value, rows.ExecutionReadyMS)
		if id, err := keys.ParseExecutionID(string(key)); err == nil && id.String() != string(key) {
			t.Fatalf("%q is read as %v", key, id)
		}
	})
}

// FuzzApply: no entry makes Apply panic or break the counters, whatever its bytes say.
func FuzzApply(f *testing.F) {
	for _, e := range recordLog(9, 40).log {
		f.Add(rows.MustEncode(e.MarshalVT()))
	}
	r := recordLog(10, 60)
	f.Fuzz(func(t *testing.T, data []byte) {
		e := &storagev1.Entry{}
		if e.UnmarshalVT(data) != nil {
			return
		}
		for _, c := range e.Commands {
			// A level that no binary knows stops the node, by intent.
			if c.RaiseLevel != nil && c.RaiseLevel.Level > bound.MaxLevel {
				return
			}
		}
		if e.StampMs < -bound.MaxInstantMS || e.StampMs > bound.MaxInstantMS {
			return
		}
		s := r.s.clone()
		m := Open(1, s)
		e.Term = r.term
		m.Apply(s, 1000, e)
		checkInvariants(t, s)
		later := &storagev1.Entry{Term: r.term, StampMs: r.now + bound.DayMS, Commands: []*storagev1.Command{{Advance: &storagev1.Advance{}}, {Housekeep: &storagev1.Housekeep{}}}}
		m.Apply(s, 1001, later)
		checkInvariants(t, s)
	})
}
