package sqljobs

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

// State is the state of a row in the outbox. A row whose job has been created is deleted.
type State string

// The states of a row.
const (
	// Pending rows are new, being sent, or postponed after a failure that may pass.
	Pending State = "pending"
	// Waiting rows follow another row of their sequence.
	Waiting State = "waiting"
	// Parked rows are malformed, forbidden or in conflict with an existing job.
	Parked State = "parked"
	// Ambiguous rows were sent without a response, too long ago for the server to tell whether it created their jobs.
	Ambiguous State = "ambiguous"
)

var states = []State{Pending, Waiting, Parked, Ambiguous}

// IsValid reports whether s is one of the states.
func (s State) IsValid() bool { return slices.Contains(states, s) }

// maxListedJob limits the characters of [Row.Job].
const maxListedJob = 4096

// Row describes a row of the outbox.
type Row struct {
	ID         int64     `json:"id,string"`
	State      State     `json:"state"`
	CreateTime time.Time `json:"createTime"`
	// Job has the first 4,096 characters of the job's JSON, and JobBytes is the size of all of it.
	Job            string `json:"job"`
	JobBytes       int    `json:"jobBytes"`
	IdempotencyKey string `json:"idempotencyKey,omitempty"`
	SequenceKey    string `json:"sequenceKey,omitempty"`
	// Tries counts the claims of the row, and Error says why the last one failed.
	Tries int    `json:"tries"`
	Error string `json:"error,omitempty"`
}

// Outbox lets an operator inspect the outbox and resolve its parked rows.
type Outbox struct {
	table    table
	encoding encoding
}

// Outbox returns the outbox in db, or an error if it cannot be read.
func (j *Jobs) Outbox(ctx context.Context, db *sql.DB) (*Outbox, error) {
	t := table{db, j.sql}
	if err := t.check(ctx); err != nil {
		return nil, err
	}
	e, err := t.readEncoding(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the database's encoding: %w", err)
	}
	return &Outbox{t, e}, nil
}

// List returns up to limit rows in the order of their ids, or all if limit is 0. An empty state selects every state.
func (o *Outbox) List(ctx context.Context, state State, limit int) (list []Row, err error) {
	query := fmt.Sprintf(`SELECT id, state, created_at, SUBSTR(job, 1, %d), %s, COALESCE(SUBSTR(idempotency_key, 1, %[1]d), ''),
		COALESCE(sequence_key, ''), tries, COALESCE(error, '') FROM carillon_outbox`, maxListedJob, o.table.sql.JobSize)
	var args []any
	if state != "" {
		query, args = query+" WHERE state = ?", []any{string(state)}
	}
	if query += " ORDER BY id"; limit > 0 {
		query += fmt.Sprint(" LIMIT ", limit)
	}
	err = o.table.query(ctx, o.table.db, query, args, func(rows *sql.Rows) error {
		var r Row
		var created int64
		err := rows.Scan(&r.ID, &r.State, &created, &r.Job, &r.JobBytes, &r.IdempotencyKey, &r.SequenceKey, &r.Tries, &r.Error)
		r.CreateTime = time.UnixMilli(created).UTC()
		list = append(list, r)
		return err
	})
	for i := 0; i < len(list) && err == nil; i++ {
		err = o.table.decode(ctx, o.encoding, &list[i].Job, &list[i].SequenceKey, &list[i].IdempotencyKey)
	}
	if err != nil {
		return nil, fmt.Errorf("list the outbox: %w", err)
	}
	return list, nil
}

// IDs returns the ids of all rows in a state, in order.
func (o *Outbox) IDs(ctx context.Context, state State) ([]int64, error) {
	ids, err := o.table.queryIDs(ctx, o.table.db, "SELECT id FROM carillon_outbox WHERE state = ? ORDER BY id", string(state))
	if err != nil {
		return nil, fmt.Errorf("list the outbox: %w", err)
	}
	return ids, nil
}

// Retry makes parked or ambiguous rows pending again, and returns their number. An ambiguous row gets a new deadline, so its job is
// created a second time if the first try had succeeded.
//
// It changes all the rows or none: it fails with [client.ErrNotFound] if one does not exist, and with [client.ErrFailedPrecondition]
// if one is in another state.
func (o *Outbox) Retry(ctx context.Context, ids ...int64) (int, error) {
	// MySQL evaluates assignments from left to right, so state comes last.
	return o.resolve(ctx, ids, "state IN ('parked', 'ambiguous')", "only parked and ambiguous rows can be retried", o.table.sql.Update+
		" SET create_before = CASE state WHEN 'parked' THEN create_before END, tries = 0, next_try = 0, error = NULL, state = 'pending'")
}

// Discard deletes rows, which releases their sequences, and returns their number. It fails like [Outbox.Retry], but accepts any row
// that no relay has claimed.
func (o *Outbox) Discard(ctx context.Context, ids ...int64) (int, error) {
	n, err := o.resolve(ctx, ids, "claim IS NULL", "a relay has claimed it, and may have created its job", o.table.sql.Delete)
	if err == nil {
		_ = o.table.sweepSequences(ctx) // the relays' own sweep makes up for a failure
	}
	return n, err
}

// resolve runs a statement on rows that must all meet a condition.
func (o *Outbox) resolve(ctx context.Context, ids []int64, condition, rule, statement string) (int, error) {
	ids = slices.Compact(slices.Sorted(slices.Values(ids)))
	err := o.table.transact(ctx, func(tx *sql.Tx) error {
		for chunk := range slices.Chunk(ids, maxBatchRows) {
			if err := o.requireAll(ctx, tx, chunk, condition, rule); err != nil {
				return err
			}
		}
		n, err := o.table.change(ctx, tx, statement, ids, condition)
		if err == nil && n != int64(len(ids)) {
			return fmt.Errorf("%w: some of the rows have just changed; list them again", client.ErrFailedPrecondition)
		}
		return err
	})
	if err != nil {
		return 0, fmt.Errorf("%w; nothing was changed", err)
	}
	return len(ids), nil
}

func (o *Outbox) requireAll(ctx context.Context, tx *sql.Tx, ids []int64, condition, rule string) error {
	found := map[int64]bool{}
	err := o.table.query(ctx, tx, "SELECT id, state, "+condition+" FROM carillon_outbox WHERE "+idIn(ids), nil, func(rows *sql.Rows) error {
		var id int64
		var state State
		var ok bool
		if err := rows.Scan(&id, &state, &ok); err != nil {
			return err
		}
		if found[id] = true; !ok {
			return fmt.Errorf("%w: row %d is %s: %s", client.ErrFailedPrecondition, id, state, rule)
		}
		return nil
	})
	if i := slices.IndexFunc(ids, func(id int64) bool { return !found[id] }); err == nil && i >= 0 {
		return fmt.Errorf("row %d: %w", ids[i], client.ErrNotFound)
	}
	return err
}
