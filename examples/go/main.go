// This program is a small shop. It stores each order together with a job, and its worker invoices each order once. Start it with
// "examples/run go".
package main

import (
	"context"
	"database/sql"
	"log"
	"os"
	"os/signal"
	"syscall"

	_ "github.com/jackc/pgx/v5/stdlib"
)

func main() {
	commands := map[string]func(context.Context, *sql.DB) error{"migrate": migrate, "web": serve, "worker": work}
	if len(os.Args) != 2 || commands[os.Args[1]] == nil {
		log.Fatal("usage: shop migrate|web|worker")
	}
	db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	db.SetMaxOpenConns(10)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := commands[os.Args[1]](ctx, db); err != nil {
		log.Fatal(err)
	}
}

// migrate creates the tables. Invoices have no unique constraint, to show that Once alone prevents duplicates.
func migrate(ctx context.Context, db *sql.DB) error {
	_, err := db.ExecContext(ctx, `
		CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, cents INTEGER NOT NULL);
		CREATE TABLE IF NOT EXISTS ledger (id SERIAL PRIMARY KEY, order_id TEXT NOT NULL, action TEXT NOT NULL);
		CREATE TABLE IF NOT EXISTS invoices (order_id TEXT NOT NULL, cents INTEGER NOT NULL)`)
	if err != nil {
		return err
	}
	return jobs.CreateTables(ctx, db)
}
