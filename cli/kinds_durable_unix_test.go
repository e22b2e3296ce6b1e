//go:build unix

package cli

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// durableKinds has the kinds of job that only a handler can bring about.
var durableKinds = map[string]func(*kindCell, time.Time) *carillonv1.Execution{"suspended": createSuspended, "child": createChild}

// suspendIn runs a handler for the job that has just been created in a queue, and returns that job's execution.
func (c *kindCell) suspendIn(queue string, handle func(context.Context) error) *carillonv1.Execution {
	config := client.WorkerConfig{Queues: []string{queue}, Logger: slog.New(slog.DiscardHandler)}
	defer c.Work(config, func(ctx context.Context, _ *client.Execution) ([]byte, error) { return nil, handle(ctx) })()
	c.Advance(time.Second)
	return c.executionIn(queue)
}

func (c *kindCell) executionIn(queue string) *carillonv1.Execution {
	for e, err := range c.Client().ListExecutions(c.t.Context(), &carillonv1.ListExecutionsRequest{Tenant: c.vars["TENANT"], Queue: queue}) {
		if err == nil {
			return e
		}
		c.t.Error(err)
	}
	c.t.Fatalf("queue %s has no execution: %s", queue, c.refusals)
	return nil
}

// createSuspended creates a job that has started, and sleeps until due.
func createSuspended(c *kindCell, due time.Time) *carillonv1.Execution {
	c.do("jobs create --queue $A --payload old --label team=x --max-attempts 1")
	c.waitReason = "sleeping"
	return c.suspendIn(c.vars["A"], func(ctx context.Context) error { return durable.SleepUntil(ctx, "nap", due) })
}

// createChild creates a job whose parent, in a third queue, waits for it.
func createChild(c *kindCell, due time.Time) *carillonv1.Execution {
	c.do("jobs create --queue p-$TENANT")
	c.deadAdvice = "its parent gets the result"
	c.suspendIn(c.expand("p-$TENANT"), func(ctx context.Context) error {
		child, err := durable.StartJob[any](ctx, "child", client.Job{
			Queue: c.vars["A"], Schedule: client.At(due), Payload: []byte("old"), Labels: map[string]string{"team": "x"},
			Retry: &client.RetryPolicy{MaxAttempts: 1},
		})
		if err == nil {
			_, err = child.Result(ctx)
		}
		return err
	})
	return c.executionIn(c.vars["A"])
}

func TestAWaitWithoutADeadlineIsNeverDueOnAVirtualClock(t *testing.T) {
	c := &kindCell{realServer: startReal(t), vars: map[string]string{"TENANT": "default", "A": "a"}}
	due := c.Now().Add(time.Hour)
	createChild(c, due)
	c.Advance(time.Minute) // past the deadline of the parent's lease
	c.expectText(c.do("clock show -o json"), `"nextDueTime": "`+due.Format(time.RFC3339))
	c.Advance(time.Hour)
	if res, err := c.Client().GetClock(t.Context(), &carillonv1.GetClockRequest{}); err != nil || res.NextDueTime != nil {
		t.Errorf("the clock is %v, %v", res, err)
	}
}
