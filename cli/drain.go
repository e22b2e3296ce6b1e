package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// drainQueue lets a queue take no new work and, with --wait, returns when what it had is worked off.
func (p *program) drainQueue(ctx context.Context, c *call) error {
	res, err := c.client.UpdateQueue(ctx, &carillonv1.UpdateQueueRequest{
		Name: c.Args().First(), Queue: &carillonv1.QueuePatch{Draining: new(true)}, ExpectedVersion: c.Uint64("expected-version"),
	})
	if err != nil {
		return sayCreate(c, "queues", err)
	}
	if err := p.sayPending(res.GetPendingShards()); err != nil {
		return err
	}
	for told := ""; ; {
		began := time.Now()
		q, err := lookAtDrain(ctx, c)
		switch {
		case err != nil && told != "" && errors.Is(ctx.Err(), context.DeadlineExceeded):
			return notDone("the drain", told)
		case err != nil:
			return err
		case !c.Bool("wait") || seemsEmpty(q.GetBacklog()) && !q.GetBacklog().GetLeft().GetMore():
			return p.showQueue(c, q, nil)
		case !q.GetDraining():
			return fmt.Errorf("queue %q is no longer draining: another client has undrained it", q.GetName())
		}
		if text := leftText(q.GetBacklog()); text != told {
			told = text
			if err := printLine(p.stderr, "%s: %s", q.GetName(), text); err != nil {
				return err
			}
		}
		if !wait(ctx, max(operateEvery, 4*time.Since(began))) { // the server counts a fifth of the time at most
			if errors.Is(ctx.Err(), context.DeadlineExceeded) {
				return notDone("the drain", told)
			}
			return ctx.Err()
		}
	}
}

// lookAtDrain reads the queue. For who waits, all that is left is counted once a short look finds nothing.
func lookAtDrain(ctx context.Context, c *call) (*carillonv1.Queue, error) {
	req := &carillonv1.GetQueueRequest{Name: c.Args().First()}
	q, err := c.client.GetQueue(ctx, req)
	if req.CountAll = c.Bool("wait") && seemsEmpty(q.GetBacklog()) && q.GetBacklog().GetLeft().GetMore(); req.CountAll {
		return c.client.GetQueue(ctx, req)
	}
	return q, err
}

func (p *program) undrainQueue(ctx context.Context, c *call) error {
	return p.changeQueue(ctx, c, &carillonv1.QueuePatch{Draining: new(false)}, nil)
}

// seemsEmpty says whether nothing was found to be left of a queue that is draining. Recurring jobs may bring something again.
func seemsEmpty(b *carillonv1.QueueBacklog) bool {
	left := b.GetLeft()
	return left != nil && b.GetReady() == 0 && left.GetRunning() == 0 && left.GetWaiting() == 0
}

// leftText is what is left of a queue that is draining.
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

// drainingText is a queue's drain in a list.
func drainingText(q *carillonv1.Queue) string {
	if !q.GetDraining() {
		return "no"
	}
	return "yes: " + leftText(q.GetBacklog())
}
