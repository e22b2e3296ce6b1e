package main

import (
	"context"
	"database/sql"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
)

type order struct {
	ID    string `json:"id"`
	Cents int32  `json:"cents"`
}

var jobs = sqljobs.New(sqljobs.PostgreSQL) // or MySQL, SQLite

func placeOrder(ctx context.Context, db *sql.DB, o order) error {
	job, err := invoice.Job(o, client.Job{Retry: retry})
	if err != nil {
		return err
	}
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if _, err := tx.ExecContext(ctx, "INSERT INTO orders (id, cents) VALUES ($1, $2)", o.ID, o.Cents); err != nil {
		return err
	}
	if err := jobs.Enqueue(ctx, tx, job); err != nil {
		return err
	}
	return tx.Commit()
}

type orderStatus struct {
	order
	Invoices int `json:"invoices"`
}

func findOrder(ctx context.Context, db *sql.DB, id string) (s orderStatus, err error) {
	const query = "SELECT id, cents, (SELECT COUNT(*) FROM invoices WHERE order_id = orders.id) FROM orders WHERE id = $1"
	err = db.QueryRowContext(ctx, query, id).Scan(&s.ID, &s.Cents, &s.Invoices)
	return s, err
}
