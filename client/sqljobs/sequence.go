package sqljobs

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Only the head of a sequence, its row with the lowest id, may be sent. A claim that meets any other row of the sequence changes its
// state to waiting, so that later claims do not scan it. The row is woken, that is, made pending again, when it becomes the head.
//
// One relay may mark a row while another deletes its head. Each therefore wakes the sequence after its own commit, and the later of
// the two sees both changes. A periodic sweep covers relays that die in between, and heads that are deleted by hand.

// sequence identifies the rows that are sent in order.
//
// Producers store only the key in a column, and the scope is inside the job, which SQL cannot parse if it is malformed. A waiting
// or parked row therefore keeps its scope's tag in next_try, so that its job is not read again. Usually all rows with a key have
// one scope, and the first of them decides everything with one index lookup.
type sequence struct {
	key   string
	scope scope
}

// member is a row of a sequence.
type member struct {
	id int64
	sequence
}

// heads has the lowest known id of each sequence.
type heads map[sequence]int64

func (h heads) add(members []member) {
	for _, m := range members {
		if id, ok := h[m.sequence]; !ok || m.id < id {
			h[m.sequence] = m.id
		}
	}
}

func (h heads) block(m member) bool {
	return slices.ContainsFunc(m.scope.blockers(), func(s scope) bool {
		id, ok := h[sequence{m.key, s}]
		return ok && id < m.id
	})
}

const (
	isTagged = "state <> 'pending' AND next_try < 0"
	// tagOrID groups the tagged rows of a scope, and leaves every other row by itself.
	tagOrID = "CASE WHEN " + isTagged + " THEN next_try ELSE id END"
)

func keysOf(members []member) (keys []any) {
	seen := map[string]bool{}
	for _, m := range members {
		if !seen[m.key] {
			keys, seen[m.key] = append(keys, m.key), true
		}
	}
	return keys
}

func keyIn(keys []any) string { return "sequence_key IN (?" + strings.Repeat(", ?", len(keys)-1) + ")" }

// firstIDs returns the lowest id of each key. It asks for each separately, which takes one index lookup, whereas GROUP BY would read
// all their rows.
func (t table) firstIDs(ctx context.Context, q querier, keys []any) ([]int64, error) {
	if len(keys) == 0 {
		return nil, nil
	}
	queries := slices.Repeat([]string{"SELECT MIN(id) FROM carillon_outbox WHERE sequence_key = ?"}, len(keys))
	return t.queryIDs(ctx, q, strings.Join(queries, " UNION ALL "), keys...)
}

// members returns the rows that meet a condition, but only the first of each sequence's tagged rows.
func (t table) members(ctx context.Context, q querier, condition string, args ...any) (members []member, err error) {
	var untagged []int64
	query := "SELECT MIN(id), sequence_key, " + tagOrID + " FROM carillon_outbox WHERE sequence_key IS NOT NULL AND " + condition + " GROUP BY 2, 3"
	err = t.query(ctx, q, query, args, func(rows *sql.Rows) error {
		var m member
		var tag int64
		err := rows.Scan(&m.id, &m.key, &tag)
		if m.scope = scopeOfTag(tag); tag == m.id {
			untagged = append(untagged, m.id)
		} else {
			members = append(members, m)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	others, err := t.readMembers(ctx, q, untagged)
	return append(members, others...), err
}

// readMembers finds the sequences of rows from their tags or else their jobs, of which it holds one at a time.
func (t table) readMembers(ctx context.Context, q querier, ids []int64) (members []member, err error) {
	query := fmt.Sprintf(`SELECT id, COALESCE(sequence_key, ''), %s,
		CASE WHEN %s THEN NULL WHEN %s <= %d THEN job ELSE SUBSTR(job, 1, %d) END FROM carillon_outbox WHERE `,
		tagOrID, isTagged, t.sql.JobSize, maxBatchBytes, maxListedJob)
	for chunk := range slices.Chunk(ids, maxBatchRows) {
		err := t.query(ctx, q, query+idIn(chunk), nil, func(rows *sql.Rows) error {
			var m member
			var job []byte
			var tag int64
			err := rows.Scan(&m.id, &m.key, &tag, &job)
			if m.scope = scopeOfTag(tag); tag == m.id {
				m.scope = scopeOf(job)
			}
			members = append(members, m)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return members, nil
}

// headsBefore finds enough heads to decide which of at most maxBatchRows rows are blocked.
func (t table) headsBefore(ctx context.Context, q querier, rows []member) (heads, error) {
	first, err := t.firstIDs(ctx, q, keysOf(rows))
	if err != nil {
		return nil, err
	}
	undecided := slices.DeleteFunc(slices.Clone(rows), func(m member) bool { return slices.Contains(first, m.id) })
	if len(undecided) == 0 {
		return nil, nil
	}
	earlier, err := t.readMembers(ctx, q, first)
	if err != nil {
		return nil, err
	}
	h := heads{}
	h.add(append(earlier, rows...))
	if undecided = slices.DeleteFunc(undecided, h.block); len(undecided) == 0 {
		return h, nil
	}
	keys, last := keysOf(undecided), slices.MaxFunc(undecided, func(a, b member) int { return cmp.Compare(a.id, b.id) })
	earlier, err = t.members(ctx, q, fmt.Sprint(keyIn(keys), " AND id < ", last.id), keys...)
	h.add(earlier)
	return h, err
}

// markWaiting sets aside rows that the transaction has locked.
func (t table) markWaiting(ctx context.Context, tx *sql.Tx, followers map[int64]scope) error {
	var tags strings.Builder
	for id, s := range followers {
		fmt.Fprintf(&tags, " WHEN %d THEN %d", id, s.tag())
	}
	update := t.sql.Update + " SET state = 'waiting', claim = NULL, next_try = CASE id" + tags.String() + " END"
	_, err := t.change(ctx, tx, update, slices.Collect(maps.Keys(followers)), isLocked)
	return err
}

// wakeSequences wakes the heads of the sequences of at most maxBatchRows rows.
func (t table) wakeSequences(ctx context.Context, rows []member) error {
	ids, err := t.firstIDs(ctx, t.db, keysOf(rows))
	if err != nil || len(ids) == 0 {
		return err
	}
	first, err := t.readMembers(ctx, t.db, ids)
	if err := cmp.Or(err, t.wake(ctx, ids)); err != nil {
		return err
	}
	sharedKeys := keysOf(slices.DeleteFunc(first, func(f member) bool {
		return !slices.ContainsFunc(rows, func(m member) bool { return m.scope != f.scope && m.key == f.key })
	}))
	if len(sharedKeys) == 0 {
		return nil
	}
	return t.wakeHeads(ctx, keyIn(sharedKeys), sharedKeys...)
}

// sweepSequences wakes every head that is waiting. It also wakes the rows that an older relay has left without a tag, which their
// next claim adds.
func (t table) sweepSequences(ctx context.Context) error {
	untagged, err := t.queryIDs(ctx, t.db, "SELECT id FROM carillon_outbox WHERE sequence_key IS NOT NULL AND state = 'waiting' AND next_try >= 0 ORDER BY id")
	if err != nil {
		return err
	}
	return cmp.Or(t.wakeHeads(ctx, "TRUE"), t.wake(ctx, untagged))
}

// wakeHeads wakes the heads among the waiting rows that meet a condition.
func (t table) wakeHeads(ctx context.Context, condition string, args ...any) error {
	candidates, err := t.members(ctx, t.db, "state = 'waiting' AND next_try < 0 AND "+condition, args...)
	if err != nil {
		return err
	}
	var ids []int64
	for chunk := range slices.Chunk(candidates, maxBatchRows) {
		h, err := t.headsBefore(ctx, t.db, chunk)
		if err != nil {
			return err
		}
		for _, m := range slices.DeleteFunc(chunk, h.block) {
			ids = append(ids, m.id)
		}
	}
	return t.wake(ctx, ids)
}

func (t table) wake(ctx context.Context, ids []int64) error {
	for chunk := range slices.Chunk(ids, maxBatchRows) {
		err := t.transact(ctx, func(tx *sql.Tx) error {
			_, err := t.change(ctx, tx, t.sql.Update+" SET state = 'pending', next_try = 0", chunk, "state = 'waiting'")
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

const differentKeysReason = "the column sequence_key differs from the job's sequenceKey, so the job could run out of order; make them equal and retry"

// unordered returns the outcome of a row whose job has a sequence key that its column lacks. Claims order rows only by the column,
// so another relay may be sending a later row at this moment. The row is parked for a person to decide. An empty column is filled
// in, which stops the rest of the sequence and lets a retry send the rows in order.
func (r *claimedRow) unordered(key string) outcome {
	o := outcome{state: Parked, clearsDeadline: r.ownsDeadline}
	switch err := checkSequenceKey(key); {
	case err != nil:
		o.reason = reasonOf(err)
	case r.sequenceKey != "":
		o.reason = differentKeysReason
	default:
		o.sequenceKey = key
		o.reason = "the row was inserted without the job's sequenceKey in the column sequence_key, so later rows may have overtaken it; " +
			"the column is now set, so retry the row, and correct the INSERT"
	}
	return o
}
