package main

import (
	"context"
	"database/sql"
	"strconv"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
)

type purchase struct {
	Order string   `json:"order"`
	Items []string `json:"items"`
}

type parcel struct {
	Order string `json:"order"`
	Item  string `json:"item"`
}

var (
	fulfil = client.Kind[purchase, int]{Name: "fulfil"}
	ship   = client.Kind[parcel, int]{Name: "ship"}
)

// booking outlasts a restart of the database.
var booking = durable.Policy{MaxAttempts: 15, Timeout: time.Minute}

// fulfilment takes an order from its payment to its settlement, with durable steps.
type fulfilment struct{ db *sql.DB }

// fulfil runs from the top after every wait or crash, and skips the steps that it has recorded. It returns the last ledger entry.
func (f fulfilment) fulfil(ctx context.Context, e *client.Execution, p purchase) (int, error) {
	step := func(action string) (int, error) {
		return durable.RunWith(ctx, action, booking, func(ctx context.Context) (int, error) { return f.book(ctx, e, p.Order, action) })
	}
	if _, err := step("charge"); err != nil {
		return 0, err
	}
	approved, _, err := durable.Wait[bool](ctx, "approved", 24*time.Hour)
	if err != nil {
		return 0, err
	}
	if !approved {
		return step("refund")
	}
	parcels := make([]durable.Child[int], len(p.Items))
	for i, item := range p.Items {
		if parcels[i], err = durable.Start(ctx, "parcel "+strconv.Itoa(i), ship, parcel{p.Order, item}, client.Job{Retry: retry}); err != nil {
			return 0, err
		}
	}
	outcomes, err := durable.Gather(ctx, parcels...)
	if err != nil {
		return 0, err
	}
	for _, outcome := range outcomes {
		if outcome.Err != nil {
			return step("refund")
		}
	}
	if err := durable.Sleep(ctx, "return period", 10*time.Second); err != nil { // weeks in a real shop
		return 0, err
	}
	return step("settle")
}

func (f fulfilment) ship(ctx context.Context, e *client.Execution, p parcel) (int, error) {
	return f.book(ctx, e, p.Order, "ship "+p.Item)
}

// book adds a ledger entry, and returns its id. Once covers a crash between the commit and the recording of the step.
func (f fulfilment) book(ctx context.Context, e *client.Execution, order, action string) (int, error) {
	id, err := jobs.Once(ctx, f.db, e, func(tx *sql.Tx) (id []byte, err error) {
		err = tx.QueryRowContext(ctx, "INSERT INTO ledger (order_id, action) VALUES ($1, $2) RETURNING id", order, action).Scan(&id)
		return id, err
	})
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(string(id))
}
