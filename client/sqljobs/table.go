package sqljobs

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/client/sqljobs/internal/tables"
)

// table runs statements on carillon_outbox.
//
// Numbers and generated keys are written into the statements, so that each is planned for the table's present size, which swings
// between empty and very large. Text from users is always a parameter.
type table struct {
	db  *sql.DB
	sql *tables.SQL
}

// querier is a database or a transaction.
type querier interface {
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
}

// check reports whether the database can be reached and has the outbox.
func (t table) check(ctx context.Context) error {
	if err := t.db.PingContext(ctx); err != nil {
		return fmt.Errorf("connect to the database: %w", err)
	}
	const columns = "id, job, idempotency_key, sequence_key, state, claim, tries, next_try, create_before, error, created_at"
	if err := t.query(ctx, t.db, "SELECT "+columns+" FROM carillon_outbox WHERE id IS NULL", nil, func(*sql.Rows) error { return nil }); err != nil {
		return fmt.Errorf("read the table carillon_outbox: %w; 'carillon outbox schema' prints the SQL that creates it", err)
	}
	return nil
}

var errReadOnly = errors.New("the database is read-only, as a standby is; reconnecting until its address leads to the primary")

// withConn calls f with a connection, which it closes if f fails. After a failover, the pool would otherwise keep its healthy
// connections to a standby. SQLite's database may exist only in the connection, so it is reopened only if it is read-only.
func (t table) withConn(ctx context.Context, f func(*sql.Conn) error) error {
	conn, err := t.db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err = f(conn); err != nil && (t.sql != tables.SQLite || strings.Contains(err.Error(), "readonly")) {
		_ = conn.Raw(func(any) error { return driver.ErrBadConn })
	}
	return err
}

// queryPrimary evaluates an expression, and fails with errReadOnly on a server that takes no writes.
func (t table) queryPrimary(ctx context.Context, expression string, dest any) error {
	return t.withConn(ctx, func(conn *sql.Conn) error {
		var isReadOnly bool
		err := conn.QueryRowContext(ctx, "SELECT "+t.sql.IsReadOnly+", "+expression).Scan(&isReadOnly, dest)
		if !isReadOnly {
			return err
		}
		if t.sql == tables.PostgreSQL { // a pool below database/sql, such as pgxpool, would keep the session
			_, _ = conn.ExecContext(ctx, "SELECT pg_terminate_backend(pg_backend_pid())")
		}
		return errReadOnly
	})
}

// sqlState returns the code of an error from PostgreSQL, or "".
func sqlState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	return ""
}

// transact calls f in a transaction, which it commits unless f fails.
func (t table) transact(ctx context.Context, f func(*sql.Tx) error) error {
	return t.withConn(ctx, func(conn *sql.Conn) error {
		return transact(ctx, conn, &sql.TxOptions{Isolation: t.sql.Isolation}, func(tx *sql.Tx) error {
			if t.sql.Prelude != "" {
				if _, err := tx.ExecContext(ctx, t.sql.Prelude); err != nil {
					return err
				}
			}
			return f(tx)
		})
	})
}

// query calls scan for each row of a query's result.
func (t table) query(ctx context.Context, q querier, query string, args []any, scan func(*sql.Rows) error) error {
	rows, err := q.QueryContext(ctx, t.sql.Bind(query), args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		if err := scan(rows); err != nil {
			return err
		}
	}
	return rows.Err()
}

// queryIDs returns the values of a query's only column, except NULL.
func (t table) queryIDs(ctx context.Context, q querier, query string, args ...any) (ids []int64, err error) {
	err = t.query(ctx, q, query, args, func(rows *sql.Rows) error {
		var id sql.NullInt64
		err := rows.Scan(&id)
		if id.Valid {
			ids = append(ids, id.Int64)
		}
		return err
	})
	return ids, err
}

// change runs an UPDATE or DELETE on those of the given rows that meet a condition, and returns their number.
func (t table) change(ctx context.Context, tx *sql.Tx, statement string, ids []int64, condition string, args ...any) (changed int64, err error) {
	for chunk := range slices.Chunk(ids, maxBatchRows) {
		n, err := affected(tx.ExecContext(ctx, t.sql.Bind(statement+" WHERE "+idIn(chunk)+" AND "+condition), args...))
		if err != nil {
			return 0, err
		}
		changed += n
	}
	return changed, nil
}

// idIn returns the condition that selects the given rows, of which there must be at least one.
func idIn(ids []int64) string {
	texts := make([]string, len(ids))
	for i, id := range ids {
		texts[i] = strconv.FormatInt(id, 10)
	}
	return "id IN (" + strings.Join(texts, ",") + ")"
}
