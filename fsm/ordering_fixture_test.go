package fsm

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// orderingShard drives sequences and workflows as a leader and its workers would. Every command is followed by a verification.
type orderingShard struct{ restoredShard }

func newOrderingShard(t *testing.T) orderingShard { return orderingShard{newRestorable(t, 1, 0)} }

// leaseAll fires all due timers and leases what is ready.
func (r orderingShard) leaseAll() []*storagev1.Execution {
	r.t.Helper()
	for at, ok := query.FirstTimer(r.s); ok && at <= r.now; at, ok = query.FirstTimer(r.s) {
		r.must(&storagev1.Command{Advance: &storagev1.Advance{}})
	}
	c := &storagev1.Claim{ClaimId: "c", Worker: "w", LeaseMs: bound.HourMS}
	query.ScanReady(r.s, nil, nil, func(ref result.ReadyRef) bool {
		c.Picks = append(c.Picks, ref.Key)
		return len(c.Picks) < bound.MaxBatch
	})
	return r.must(&storagev1.Command{Claim: c}).Leases
}

// expectLeases leases all that can start, and compares the names of the steps or jobs, each with its payload if it has one.
func (r orderingShard) expectLeases(want ...string) []*storagev1.Execution {
	r.t.Helper()
	leases := r.leaseAll()
	var got []string
	for _, e := range leases {
		payload, _ := rows.Payload(r.s, e.Tenant, e.JobId, e.Incarnation, e.Template)
		got = append(got, strings.TrimSuffix(cmp.Or(keys.ParseStep(e.Discriminator).Name, e.JobId)+" "+string(payload), " "))
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("leased %.200q, want %.200q", got, want)
	}
	return leases
}

func (r orderingShard) succeedWith(e *storagev1.Execution, output string) {
	r.t.Helper()
	r.must(reportCommand(&storagev1.Completion{
		ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED, Result: []byte(output),
	}))
}

// runInOrder expects the given executions one at a time, and nothing after them.
func (r orderingShard) runInOrder(want ...string) {
	r.t.Helper()
	for _, name := range want {
		r.succeedWith(r.expectLeases(name)[0], "")
	}
	r.expectLeases()
}

func (r orderingShard) expectState(executionID, want string) *storagev1.Execution {
	r.t.Helper()
	e, _, _ := query.Find(r.s, executionID)
	if got := state(e.GetState()); got != want {
		r.t.Fatalf("%s is %s (%s), want %s", executionID, got, e.GetError(), want)
	}
	return e
}

func (r orderingShard) executionOf(jobID string) string {
	found, _ := query.FindOneShot(r.s, "t", jobID)
	return found.ID.String()
}

func (r orderingShard) requeueByID(executionID string) {
	r.t.Helper()
	r.must(&storagev1.Command{RequeueDead: &storagev1.RequeueDead{ExecutionIds: []string{executionID}}})
}

func (r orderingShard) cancelByID(executionID string) result.Item {
	r.t.Helper()
	_, key, _ := query.Find(r.s, executionID)
	return r.must(&storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: executionID, Hint: key}}).Items[0]
}

func (r orderingShard) deleteByID(jobID string) {
	r.t.Helper()
	r.must(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "t", JobId: jobID}})
}

func (r orderingShard) expectRefusal(cmd *storagev1.Command, want string) {
	r.t.Helper()
	res := r.do(cmd)
	if len(res.Items) > 0 {
		res.Refusal = res.Items[0].Refusal
	}
	if res.Refusal == nil || !strings.Contains(res.Refusal.Message, want) {
		r.t.Errorf("got the refusal %+v, want %q", res.Refusal, want)
	}
}

// expectNoRowsAfter lets time pass, sweeps, and checks that no rows of the given kinds are left.
func (r orderingShard) expectNoRowsAfter(ms int64, kinds ...byte) {
	r.t.Helper()
	for r.housekeepAfter(ms).More {
		ms = 0
	}
	for _, kind := range kinds {
		if key, _ := rows.First(r.s, []byte{kind}, []byte{kind + 1}); key != nil {
			r.t.Errorf("the row %q is left", key)
		}
	}
}
