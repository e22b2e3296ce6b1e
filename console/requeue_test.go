package console_test

import (
	"context"
	"errors"
	"html"
	"net/url"
	"regexp"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestARefundedRunIsRequeuedOnlyWithADecisionAboutItsSteps(t *testing.T) {
	v := visitOrder(t, func(context.Context) error { return nil })
	v.Work(client.WorkerConfig{Queues: []string{"shop"}, QuietFailures: true}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		if e.Step == "ship" {
			return nil, client.NonRetryable(errors.New("no truck"))
		}
		return nil, nil
	})
	steps := []client.Step{
		{Name: "charge"}, {Name: "ship", After: []string{"charge"}}, {Name: "refund", After: []string{"ship"}, When: client.WhenFailed},
	}
	if _, err := v.Client().Create(t.Context(), client.Job{ID: "flow", Queue: "shop", Steps: steps}); err != nil {
		t.Fatal(err)
	}
	v.Advance(time.Second)
	var id string
	dead := &carillonv1.ListExecutionsRequest{JobId: "flow", State: carillonv1.ExecutionState_EXECUTION_STATE_DEAD}
	for e, err := range v.Client().ListExecutions(t.Context(), dead) {
		if err != nil {
			t.Fatal(err)
		}
		if e.StepCount > 0 {
			id = e.Id
		}
	}
	v.open("execution?id="+id).expect("Step refund has already run", `name="keep_step" value="charge"`, `href="#repair"`)
	v.submit("execution-requeue", url.Values{"id": {id}}).expect("say what becomes of charge")
	v.submit("execution-requeue", url.Values{"id": {id}, "keep_step": {"charge"}}).expect("Kept charge")
	v.Advance(time.Second)

	requeueAll := func(repeat string) *visitor {
		v.submit("dead-letters-requeue", url.Values{"queue": {"shop"}}).expect(`name="repeat_steps"`)
		form := url.Values{"repeat_steps": {repeat}, "confirmed": {"yes"}}
		for _, field := range regexp.MustCompile(`<input type="hidden" name="(.*?)" value="(.*?)">`).FindAllStringSubmatch(v.page, -1) {
			form.Set(field[1], html.UnescapeString(field[2]))
		}
		return v.submit("dead-letters-requeue", form)
	}
	requeueAll("").expect("0 of 1 dead letter requeued", "say what becomes of charge")
	requeueAll("charge, ship").expect("1 dead letter requeued")
	v.open("execution?id=" + id).expect("Repeated charge, ship")
}
