package main

import (
	"context"
	"database/sql"
	"os"

	"github.com/carillon-scheduler/carillon/client"
)

var invoice = client.Kind[order, []byte]{Name: "invoice", Queue: "invoices"}

// retry outlasts a restart of the database.
var retry = &client.RetryPolicy{MaxAttempts: 15}

func work(ctx context.Context, db *sql.DB) error {
	handlers := map[string]client.Handler{}
	invoice.Register(handlers, func(ctx context.Context, e *client.Execution, o order) ([]byte, error) {
		return jobs.Once(ctx, db, e, func(tx *sql.Tx) ([]byte, error) {
			_, err := tx.ExecContext(ctx, "INSERT INTO invoices (order_id, cents) VALUES ($1, $2)", o.ID, o.Cents)
			return nil, err
		})
	})
	fulfil.Register(handlers, fulfilment{db}.fulfil)
	ship.Register(handlers, fulfilment{db}.ship)

	c, err := client.New(os.Getenv("CARILLON_ADDR"))
	if err != nil {
		return err
	}
	defer c.Close()
	return client.NewWorker(c, client.WorkerConfig{Queues: []string{invoice.Queue, "default"}}, client.Mux(handlers)).Run(ctx)
}
