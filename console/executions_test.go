package console

import (
	"testing"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestTheAddressOfEachStateOpensItUnderATab(t *testing.T) {
	for state, want := range map[string]struct{ tab, choice string }{
		"": {"All", ""}, "waiting": {"Pending", "waiting"}, "ready": {"Pending", "ready"}, "retrying": {"Pending", "retrying"},
		"suspended": {"Pending", "suspended"}, "blocked": {"Pending", "blocked"}, "running": {"Running", "running"},
		"EXECUTION_STATE_RUNNING": {"Running", "EXECUTION_STATE_RUNNING"}, "EXECUTION_STATE_LEASED": {"Running", "leased"},
		"succeeded": {"Finished", "succeeded"}, "dead": {"Finished", "dead"}, "DEAD": {"Finished", "dead"},
		"cancelled": {"Finished", "cancelled"}, "expired": {"Finished", "expired"}, "skipped": {"Finished", "skipped"},
		"failures": {"Failures", "failures"},
	} {
		cannedAPI{}.expect(t, "executions?state="+state, `aria-current="page">`+want.tab+"<", `value="`+want.choice+`" selected`, "!<p></p>")
	}
	cannedAPI{}.expect(t, "executions?state=asleep", `There is no state "asleep"; use one of pending, waiting`)
}

func TestEveryStateOfTheAPICanBeChosen(t *testing.T) {
	for number, name := range v1.ExecutionState_name {
		if _, err := parseStateChoice(name); err != nil && number != 0 {
			t.Error(err)
		}
	}
}

func TestEveryPageThatSelectsExecutionsHasTheSameFilters(t *testing.T) {
	for _, address := range []string{"executions?", "executions?state=failures", "dead-letters?", "dead-letter-group?group=0123456789abcdef"} {
		for _, f := range executionFilters {
			if f.Name != "group" && f.Options == nil {
				cannedAPI{}.expect(t, address+"&"+f.Name+"=1h", `name="`+f.Name+`" value="1h"`)
			}
		}
	}
}

func TestARedactedRunIsMarkedAsHiddenOnlyIfItFailed(t *testing.T) {
	e := &v1.Execution{Id: "e", State: stateSucceeded, Attempt: 1, Redacted: true}
	api := cannedAPI{"ListExecutions": &v1.ListExecutionsResponse{Executions: []*v1.Execution{e}}}
	api.expect(t, "executions", "!>Hidden<")
	e.State = stateDead
	api.expect(t, "executions", ">Hidden<")
}
