package queues

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// drainQueue makes a queue reject new work. With --wait, it polls until the queue is empty.
func drainQueue(ctx context.Context, c *cmd.Call) error {
	res, err := c.Client.UpdateQueue(ctx, &carillonv1.UpdateQueueRequest{
		Name: c.Args().First(), Queue: &carillonv1.QueuePatch{Draining: new(true)}, ExpectedVersion: c.Uint64("expected-version"),
	})
	if err != nil {
		return withCreateHint(c, "queues", err)
	}
	if err := c.Print.NotePending(res.GetPendingShards()); err != nil {
		return err
	}
	reported := ""
	for err == nil {
		began := time.Now()
		var q *carillonv1.Queue
		if q, err = pollDrain(ctx, c); err != nil {
			break
		}
		switch {
		case !c.Bool("wait") || seemsEmpty(q.GetBacklog()) && !q.GetBacklog().GetLeft().GetMore():
			return showQueue(c, q, nil)
		case !q.GetDraining():
			return fmt.Errorf("queue %q is no longer draining: another client has undrained it", q.GetName())
		}
		if text := leftText(q.GetBacklog()); text != reported {
			reported = text
			if err := c.Print.Notef("%s: %s", q.GetName(), text); err != nil {
				return err
			}
		}
		err = connection.Sleep(ctx, max(connection.PollInterval, 4*time.Since(began))) // keep the server's counting below a fifth of the time
	}
	if reported != "" && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return connection.NotDone("the drain", reported)
	}
	return exit.Continuing(err, "the drain")
}

// pollDrain reads the queue's backlog. With --wait, if the quick partial count finds nothing, it requests a full count.
func pollDrain(ctx context.Context, c *cmd.Call) (*carillonv1.Queue, error) {
	req := &carillonv1.GetQueueRequest{Name: c.Args().First()}
	q, err := c.Client.GetQueue(ctx, req)
	if req.CountAll = c.Bool("wait") && seemsEmpty(q.GetBacklog()) && q.GetBacklog().GetLeft().GetMore(); req.CountAll {
		return c.Client.GetQueue(ctx, req)
	}
	return q, err
}

func undrainQueue(ctx context.Context, c *cmd.Call) error {
	return withStateHint("draining", changeQueue(ctx, c, &carillonv1.QueuePatch{Draining: new(false)}, nil))
}

// seemsEmpty reports whether no remaining work was counted in a draining queue. Recurring jobs may still add more.
func seemsEmpty(b *carillonv1.QueueBacklog) bool {
	left := b.GetLeft()
	return left != nil && b.GetReady() == 0 && left.GetRunning() == 0 && left.GetWaiting() == 0
}

// leftText describes the work that remains in a draining queue.
func leftText(b *carillonv1.QueueBacklog) string {
	left := b.GetLeft()
	text := fmt.Sprintf("%s ready, %d running, %d waiting", readyText(b), left.GetRunning(), left.GetWaiting())
	switch n := left.GetRecurringJobs(); {
	case n == 1:
		text += ", 1 recurring job still active"
	case n > 1:
		text += fmt.Sprintf(", %d recurring jobs still active", n)
	}
	if left.GetMore() {
		text += ", or more"
	}
	return text
}

// drainingText formats the DRAINING column of the queue list.
func drainingText(q *carillonv1.Queue) string {
	if !q.GetDraining() {
		return "no"
	}
	if q.GetBacklog() == nil { // the caller may not read all tenants
		return "yes"
	}
	return "yes: " + leftText(q.GetBacklog())
}
