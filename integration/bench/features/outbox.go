//go:build linux

package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/carillon-scheduler/carillon/client/sqljobs"
	"github.com/carillon-scheduler/carillon/internal/base/dburl"
)

// outboxFile is the SQLite database that the programs find in the variable OUTBOX.
func (t *trial) outboxFile() string { return filepath.Join(t.dir, "outbox.db") }

// withOutbox creates the outbox's tables, and runs a function with them.
func (t *trial) withOutbox(ctx context.Context, measure func(*sql.DB) (figures, error)) (figures, error) {
	if err := os.WriteFile(t.outboxFile(), nil, 0o600); err != nil {
		return figures{}, err
	}
	db, _, err := dburl.Open("sqlite:" + t.outboxFile())
	if err != nil {
		return figures{}, err
	}
	defer db.Close()
	if err := sqljobs.New(sqljobs.SQLite).CreateTables(ctx, db); err != nil {
		return figures{}, err
	}
	return measure(db)
}

// outboxEnqueue measures transactions that each insert a number of jobs.
func outboxEnqueue(jobs int) method {
	return func(ctx context.Context, t *trial) (figures, error) {
		return t.withOutbox(ctx, func(db *sql.DB) (figures, error) {
			repeat, err := t.startProgram(ctx, "outbox", jobs)
			if err != nil {
				return figures{}, err
			}
			want, rows := 0, 0
			f, err := t.warmUpAndTime(ctx, func(window time.Duration) ([]float64, error) {
				durations, err := repeat(window)
				want += len(durations) * jobs
				return durations, err
			}, calls{jobs: jobs})
			if err == nil {
				err = db.QueryRowContext(ctx, "SELECT count(*) FROM carillon_outbox").Scan(&rows)
			}
			if err == nil && rows != want {
				err = fmt.Errorf("the outbox has %d rows instead of %d", rows, want)
			}
			return f, err
		})
	}
}

// outboxRelay measures carillon outbox run with a backlog of rows.
func outboxRelay(ctx context.Context, t *trial) (figures, error) {
	return t.withOutbox(ctx, func(db *sql.DB) (figures, error) {
		rows := 20_000 / t.backlogDivisor
		const insert = `WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < ?)
			INSERT INTO carillon_outbox (job) SELECT ? FROM numbers`
		if _, err := db.ExecContext(ctx, insert, rows, emptyJob()); err != nil {
			return figures{}, err
		}
		if err := os.WriteFile("outbox.url", []byte("sqlite:"+t.outboxFile()), 0o600); err != nil {
			return figures{}, err
		}
		if _, err := t.startClient(t.command(ctx, "carillon", "outbox", "run", "--database-url-file", "outbox.url")); err != nil {
			return figures{}, err
		}
		return t.timeBacklog(ctx, rows, func(c counts) int { return rows - c.unfinished() })
	})
}
