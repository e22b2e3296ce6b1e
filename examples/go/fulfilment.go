package main

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
)

type purchase struct {
	Order string   `json:"order"`
	Items []string `json:"items"`
	// ApprovalSeconds is how long the order waits for approval. Default: a day.
	ApprovalSeconds int `json:"approval_seconds"`
}

type parcel struct {
	Order string `json:"order"`
	Item  string `json:"item"`
}

var (
	fulfil = client.Kind[purchase, int]{Name: "fulfil"}
	ship   = client.Kind[parcel, int]{Name: "ship"}
)

// policy retries a step on its own, and records its final failure.
var policy = durable.Policy{MaxAttempts: 5, Timeout: time.Minute}

// fulfilment takes an order from its payment to its settlement, with durable steps.
type fulfilment struct{ db *sql.DB }

// fulfil runs from the top after every wait or crash, and skips the steps that it has recorded. It returns the last ledger entry.
func (f fulfilment) fulfil(ctx context.Context, e *client.Execution, p purchase) (int, error) {
	id, err := f.sell(ctx, e, p)
	if errors.Is(err, durable.ErrCancelled) {
		// This may have interrupted the charge or a refund, so a refund returns whatever was paid, and happens once for an order.
		return durable.RunWith(ctx, "cleanup", policy, func(ctx context.Context) (int, error) { return f.book(ctx, e, p.Order, "refund") })
	}
	return id, err
}

func (f fulfilment) sell(ctx context.Context, e *client.Execution, p purchase) (int, error) {
	if _, err := f.step(ctx, e, p, "charge"); err != nil {
		return 0, err
	}
	approved, err := awaitApproval(ctx, cmp.Or(time.Duration(p.ApprovalSeconds)*time.Second, 24*time.Hour))
	if err != nil {
		return 0, err
	}
	if !approved {
		return f.step(ctx, e, p, "refund")
	}
	_, err = durable.RunWith(ctx, "reserve", policy, func(ctx context.Context) (int, error) {
		if slices.Contains(p.Items, "unicorn") {
			return 0, client.NonRetryable(errors.New("unicorns are sold out"))
		}
		return f.book(ctx, e, p.Order, "reserve")
	})
	if _, hasFailed := errors.AsType[*durable.StepError](err); hasFailed {
		return f.step(ctx, e, p, "refund")
	}
	if err != nil {
		return 0, err
	}
	shipped, err := shipItems(ctx, p)
	if err != nil {
		return 0, err
	}
	if !shipped {
		return f.step(ctx, e, p, "refund")
	}
	if err := durable.Sleep(ctx, "return period", 10*time.Second); err != nil { // weeks in a real shop
		return 0, err
	}
	return f.step(ctx, e, p, "settle")
}

// awaitApproval races a signal against a timer. Every replay has the same winner.
func awaitApproval(ctx context.Context, period time.Duration) (bool, error) {
	var answer bool
	wait := func(ctx context.Context) (err error) {
		answer, _, err = durable.Wait[bool](ctx, "approved", 0)
		return err
	}
	timer := func(ctx context.Context) error { return durable.Sleep(ctx, "approval period", period) }
	winner, err := durable.Race(ctx, "approval", wait, timer)
	return winner == 0 && answer, err
}

// shipItems starts a child job for each item, and reports whether all of them have succeeded.
func shipItems(ctx context.Context, p purchase) (shipped bool, err error) {
	parcels := make([]durable.Child[int], len(p.Items))
	for i, item := range p.Items {
		parcels[i], err = durable.Start(ctx, "parcel "+strconv.Itoa(i), ship, parcel{p.Order, item}, client.Job{Retry: retry})
		if err != nil {
			return false, err
		}
	}
	outcomes, err := durable.Gather(ctx, parcels...)
	return !slices.ContainsFunc(outcomes, func(o durable.Outcome[int]) bool { return o.Err != nil }), err
}

func (f fulfilment) step(ctx context.Context, e *client.Execution, p purchase, action string) (int, error) {
	return durable.RunWith(ctx, action, policy, func(ctx context.Context) (int, error) { return f.book(ctx, e, p.Order, action) })
}

func (f fulfilment) ship(ctx context.Context, e *client.Execution, p parcel) (int, error) {
	return f.book(ctx, e, p.Order, "ship "+p.Item)
}

// book adds a ledger entry, and returns its id. Once covers a crash between the commit and the recording of the step.
func (f fulfilment) book(ctx context.Context, e *client.Execution, order, action string) (int, error) {
	insert := func(tx *sql.Tx) (id []byte, err error) {
		err = tx.QueryRowContext(ctx, "INSERT INTO ledger (order_id, action) VALUES ($1, $2) RETURNING id", order, action).Scan(&id)
		return id, err
	}
	var id []byte
	var err error
	if action == "refund" { // two steps can make it
		id, err = jobs.OnceKey(ctx, f.db, e, "refund/"+order, insert)
	} else {
		id, err = jobs.Once(ctx, f.db, e, insert)
	}
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(string(id))
}
