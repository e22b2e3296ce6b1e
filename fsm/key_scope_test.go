package fsm

import (
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func scopedChild(name string) *storagev1.JournalWrite {
	w := durableChild(name)
	w.WithKeyScope = true
	return w
}

// scopesOfDescendants has a lease start a child, a child that is a workflow with two steps, and a grandchild under each of those leases.
// It returns their sorted key scopes.
func (r durableShard) scopesOfDescendants(e *storagev1.Execution) (scopes []string) {
	r.t.Helper()
	flow := scopedChild("flow")
	flow.Child.Template.Steps = []*storagev1.Step{{Name: "a"}, {Name: "b"}}
	r.must(writesUnder(e, scopedChild("ship"), flow))
	for _, child := range r.leaseAll() {
		r.write(child, scopedChild("mail"), "pending")
		scopes = append(scopes, rows.KeyScope(child), rows.KeyScope(r.leaseOnly()))
	}
	slices.Sort(scopes)
	if len(slices.Compact(slices.Clone(scopes))) != 6 || scopes[0] == "" {
		r.t.Fatalf("the scopes are %q, want six different ones", scopes)
	}
	return scopes
}

func TestDescendantsThatStartAgainAfterARestoreHaveTheSameKeyScopes(t *testing.T) {
	r, e := startOrder(t, nil)
	backup := r.s.clone()
	first := r.scopesOfDescendants(e)

	r.s = backup
	r.restore(bound.HourMS)
	r.release(asRun, r.now, 10)
	r.createJob("other", &storagev1.Schedule{DelayMs: bound.DayMS}, nil) // it takes the incarnation of the first child
	if again := r.scopesOfDescendants(r.leaseOnly()); !slices.Equal(first, again) {
		t.Errorf("the scopes were %q, and are now %q", first, again)
	}
}

func TestAChildThatStartsAgainAfterAnUndeleteHasTheSameKeyScope(t *testing.T) {
	r, e := startOrder(t, nil)
	r.suspendOn(e, durableSleep("wait", 1000))
	parts := r.backUp()
	var scopes []string
	for range 2 {
		r.now += 1000
		r.suspendOn(r.leaseOnly(), scopedChild("ship"))
		child := r.leaseOnly()
		r.report(child, "snoozed", bound.DayMS)
		if scopes = append(scopes, rows.KeyScope(child)); len(scopes) == 1 {
			r.wipeTenant()
			r.undelete("RESTORED", parts...)
			r.requeueByID(keys.ExecutionID(e))
		}
	}
	if scopes[0] != scopes[1] || scopes[0] == "" {
		t.Errorf("the scopes are %q", scopes)
	}
}

func TestAForgottenChildGetsANewKeyScopeAndOneThatDidNotAskGetsNone(t *testing.T) {
	r, e := startOrder(t, nil)
	r.must(writesUnder(e, scopedChild("ship"), durableChild("plain")))
	children := r.leaseChildren()
	r.report(children["ship"], "final", 0)
	r.report(e, "final", 0)
	r.must(requeueWith(keys.ExecutionID(e), &storagev1.DeadLetterOrder{Forget: []string{"ship"}}))
	r.write(r.leaseOnly(), scopedChild("ship"), "pending")
	if again := r.leaseOnly(); rows.KeyScope(again) == rows.KeyScope(children["ship"]) ||
		rows.KeyScope(children["plain"])+rows.KeyScope(e) != "" {
		t.Errorf("the leases are %v and %v", children, again)
	}
}
