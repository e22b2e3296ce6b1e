package sqljobs_test

import (
	"context"
	"database/sql"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
)

// The next three declarations are the code of docs/guides/transactions.md.

var jobs = sqljobs.New(sqljobs.PostgreSQL) // or MySQL, SQLite

func placeOrder(ctx context.Context, db *sql.DB, order string) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if _, err := tx.ExecContext(ctx, "INSERT INTO orders (id) VALUES ($1)", order); err != nil {
		return err
	}
	if err := jobs.Enqueue(ctx, tx, client.Job{Queue: "invoices", Payload: []byte(order)}); err != nil {
		return err
	}
	return tx.Commit()
}

func invoiceHandler(db *sql.DB) client.Handler {
	return func(ctx context.Context, e *client.Execution) ([]byte, error) {
		return jobs.Once(ctx, db, e, func(tx *sql.Tx) ([]byte, error) {
			_, err := tx.ExecContext(ctx, "INSERT INTO invoices (order_id) VALUES ($1)", string(e.Payload))
			return []byte("invoiced"), err
		})
	}
}

func TestTheGuidesExamplesInvoiceEachOrderOnce(t *testing.T) {
	guide, guideErr := os.ReadFile("../../docs/guides/transactions.md")
	source, sourceErr := os.ReadFile("guide_test.go")
	blocks := regexp.MustCompile("(?ms)^```(go|sql)\n(.*?)^```$").FindAllStringSubmatch(string(guide), -1)
	if len(blocks) != 4 || sourceErr != nil {
		t.Fatalf("the guide has %d blocks of Go or SQL: %v, %v", len(blocks), guideErr, sourceErr)
	}
	// The examples use numbered placeholders, which MySQL lacks.
	onDatabases(t, []sqljobs.Dialect{sqljobs.PostgreSQL, sqljobs.SQLite}, func(f *fixture) {
		jobs = f.jobs
		f.exec("CREATE TABLE orders (id TEXT PRIMARY KEY)")
		f.exec("CREATE TABLE invoices (order_id TEXT)")
		for _, block := range blocks {
			if block[1] == "sql" {
				f.exec("%s", block[2])
			} else if !strings.Contains(string(source), block[2]) {
				f.Errorf("this file does not have the guide's code:\n%s", block[2])
			}
		}
		f.must(placeOrder(f.Context(), f.db, "41"))
		f.relay()
		f.awaitEmpty()
		// The first attempt of each execution fails after its commit.
		f.server().Work(client.WorkerConfig{Queues: []string{"invoices"}}, func(ctx context.Context, e *client.Execution) ([]byte, error) {
			result, err := invoiceHandler(f.db)(ctx, e)
			if e.Attempt == 1 {
				return nil, os.ErrDeadlineExceeded
			}
			return result, err
		})
		f.server().Advance(time.Minute)
		if f.count("invoices") != 2 || f.count("invoices WHERE order_id = '41'") != 1 || f.count("invoices WHERE order_id = '42'") != 1 {
			f.Errorf("there are %d invoices, want one each for orders 41 and 42", f.count("invoices"))
		}
	})
}
