package sqljobs

import (
	"context"
	"database/sql"
	"slices"
	"strings"
)

// Only the head of a sequence, its row with the lowest id, may be sent. A claim that meets any other row of the sequence changes its
// state to waiting, so that later claims do not scan it. The row is woken, that is, made pending again, when it becomes the head.
//
// One relay may mark a row while another deletes its head. Each therefore wakes the sequence after its own commit, and the later of
// the two sees both changes. A periodic sweep covers relays that die in between, and heads that are deleted by hand.

// heads returns the ids of the heads of the given sequences. It asks for each separately, which takes one index lookup, whereas
// GROUP BY would read all their rows.
func (t table) heads(ctx context.Context, q querier, keys []string) ([]int64, error) {
	var queries []string
	var args []any
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		queries, args = append(queries, "SELECT MIN(id) FROM carillon_outbox WHERE sequence_key = ?"), append(args, key)
	}
	if len(queries) == 0 {
		return nil, nil
	}
	return t.queryIDs(ctx, q, strings.Join(queries, " UNION ALL "), args...)
}

// wakeSequences wakes the heads of at most maxBatchRows sequences.
func (t table) wakeSequences(ctx context.Context, keys []string) error {
	heads, err := t.heads(ctx, t.db, keys)
	if err != nil {
		return err
	}
	return t.wake(ctx, heads)
}

// sweepSequences wakes every head that is waiting.
func (t table) sweepSequences(ctx context.Context) error {
	heads, err := t.queryIDs(ctx, t.db, `SELECT o.id FROM carillon_outbox o
		JOIN (SELECT MIN(id) AS id FROM carillon_outbox WHERE sequence_key IS NOT NULL GROUP BY sequence_key) head ON o.id = head.id
		WHERE o.state = 'waiting'`)
	if err != nil {
		return err
	}
	return t.wake(ctx, heads)
}

func (t table) wake(ctx context.Context, heads []int64) error {
	if len(heads) == 0 {
		return nil
	}
	return t.transact(ctx, func(tx *sql.Tx) error {
		_, err := t.change(ctx, tx, t.sql.Update+" SET state = 'pending', next_try = 0", heads, "state = 'waiting'")
		return err
	})
}

// unordered returns the outcome of a row whose job has a sequence key that its column lacks. Claims order rows only by the column,
// so another relay may be sending a later row at this moment. The row is parked for a person to decide. An empty column is filled
// in, which stops the rest of the sequence and lets a retry send the rows in order.
func (r *claimedRow) unordered(key string) outcome {
	o := outcome{state: Parked, clearsDeadline: r.ownsDeadline}
	switch err := checkSequenceKey(key); {
	case err != nil:
		o.reason = reasonOf(err)
	case r.sequenceKey != "":
		o.reason = "the column sequence_key differs from the job's sequenceKey, so the job could run out of order; make them equal and retry"
	default:
		o.sequenceKey = key
		o.reason = "the row was inserted without the job's sequenceKey in the column sequence_key, so later rows may have overtaken it; " +
			"the column is now set, so retry the row, and correct the INSERT"
	}
	return o
}
