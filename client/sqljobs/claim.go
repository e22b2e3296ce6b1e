package sqljobs

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/jobid"
)

// claim is a batch of rows that other relays leave alone for a while.
type claim struct {
	// token is stored in the rows. A relay that was too slow finds another there, and changes nothing.
	token int64
	rows  []*claimedRow
	// sequences has the claimed rows that belong to a sequence, and those that were found to be waiting.
	sequences []member
	encoding  encoding
	// isFull means that the search stopped at a limit, so more rows are probably due.
	isFull bool
}

type claimedRow struct {
	id          int64
	size, tries int
	// job is not read if size exceeds maxBatchBytes.
	job              []byte
	key, sequenceKey string
	// createBefore is the deadline of the create, in milliseconds by the server's clock. ownsDeadline means that this claim set it,
	// so no other can have sent the row with it.
	createBefore int64
	ownsDeadline bool
	outcome      outcome
}

// outcome is what becomes of a claimed row. Rows with equal outcomes share a statement.
type outcome struct {
	// state is empty for a row that the server has accepted.
	state  State
	reason string
	delay  time.Duration
	// clearsDeadline is set if the job is known not to have been created.
	clearsDeadline bool
	// sequenceKey is stored in the row, unless it is empty.
	sequenceKey string
	// tag replaces the delay of a parked row that belongs to a sequence.
	tag int64
}

// isLocked is the condition for rows that the claim has locked. Checking their state again could make the planner scan all pending rows.
const isLocked = "TRUE"

// claimOptions describe a claim to make.
type claimOptions struct {
	length time.Duration
	// createBefore is the deadline for rows that have none.
	createBefore time.Time
	// onlyRetries skips new rows, whose next_try of 0 otherwise puts them first.
	onlyRetries bool
	encoding    encoding
}

// due returns the end of a query for due rows. There is no cursor over ids, because transactions commit out of order.
func (t table) due(onlyRetries bool, limit int) string {
	condition := "state = 'pending' AND next_try <= " + t.sql.Now
	if onlyRetries {
		condition += " AND next_try > 0"
	}
	return fmt.Sprintf(" FROM %s WHERE %s ORDER BY next_try, id LIMIT %d ", t.sql.DueRows, condition, limit)
}

// hasDueRows is the only query that an idle relay repeats. It takes no lock. It fails on a standby, which may never get new rows.
func (t table) hasDueRows(ctx context.Context) (bool, error) {
	var id sql.NullInt64
	err := t.queryPrimary(ctx, "(SELECT id"+t.due(false, 1)+")", &id)
	return id.Valid, err
}

// claim takes a batch of due rows. Their keys and deadlines are committed when it returns, so every later try sends the same ones.
func (t table) claim(ctx context.Context, o claimOptions) (*claim, error) {
	c := &claim{token: rand.Int64(), encoding: o.encoding}
	return c, t.transact(ctx, func(tx *sql.Tx) error {
		if err := t.lockDueRows(ctx, tx, c, o.onlyRetries); err != nil {
			return err
		}
		if c.limitSize(); len(c.rows) == 0 {
			return nil
		}
		if err := t.readJobs(ctx, tx, c); err != nil {
			return err
		}
		if err := t.setAsideFollowers(ctx, tx, c); err != nil {
			return err
		}
		return t.markClaimed(ctx, tx, c, o)
	})
}

func (t table) lockDueRows(ctx context.Context, tx *sql.Tx, c *claim, onlyRetries bool) error {
	// An overlong key is cut to a length that is still refused.
	columns := fmt.Sprintf("id, %s, tries, COALESCE(SUBSTR(idempotency_key, 1, %d), ''), COALESCE(sequence_key, ''), COALESCE(create_before, 0)",
		t.sql.JobSize, maxKeyBytes+1)
	err := t.query(ctx, tx, "SELECT "+columns+t.due(onlyRetries, maxBatchRows)+t.sql.LockRows, nil, func(rows *sql.Rows) error {
		r := new(claimedRow)
		c.rows = append(c.rows, r)
		return rows.Scan(&r.id, &r.size, &r.tries, &r.key, &r.sequenceKey, &r.createBefore)
	})
	c.isFull = len(c.rows) == maxBatchRows
	return err
}

// setAsideFollowers removes from the claim the rows that must wait for their sequence.
func (t table) setAsideFollowers(ctx context.Context, tx *sql.Tx, c *claim) error {
	for _, r := range c.rows {
		if r.sequenceKey != "" {
			c.sequences = append(c.sequences, member{r.id, sequence{r.sequenceKey, scopeOf(r.job)}})
		}
	}
	heads, err := t.headsBefore(ctx, tx, c.sequences)
	if err != nil {
		return err
	}
	followers := map[int64]scope{}
	for _, m := range c.sequences {
		if m.scope.isKnown() && heads.block(m) { // any other row is about to be parked
			followers[m.id] = m.scope
		}
	}
	c.rows = slices.DeleteFunc(c.rows, func(r *claimedRow) bool { return followers[r.id].isKnown() })
	return t.markWaiting(ctx, tx, followers)
}

// limitSize leaves the rows beyond maxBatchBytes for the next claim. Rows that are too large to be read do not count.
func (c *claim) limitSize() {
	total := 0
	for i, r := range c.rows {
		if r.size <= maxBatchBytes {
			total += r.size
		}
		if total > maxBatchBytes {
			c.rows, c.isFull = c.rows[:i], true
			return
		}
	}
}

// markClaimed stores the claim in its rows, and a key and a deadline in those that lack one.
func (t table) markClaimed(ctx context.Context, tx *sql.Tx, c *claim, o claimOptions) error {
	var newKeys strings.Builder
	for _, r := range c.rows {
		if r.key == "" {
			r.key = jobid.NewKey()
			fmt.Fprintf(&newKeys, " WHEN %d THEN '%s'", r.id, r.key)
		}
		if r.createBefore == 0 {
			r.createBefore, r.ownsDeadline = o.createBefore.UnixMilli(), true
		}
	}
	update := fmt.Sprintf("%s SET claim = %d, tries = tries + 1, next_try = %s + %d, create_before = COALESCE(create_before, %d)",
		t.sql.Update, c.token, t.sql.Now, o.length.Milliseconds(), o.createBefore.UnixMilli())
	if newKeys.Len() > 0 {
		update += ", idempotency_key = CASE id" + newKeys.String() + " ELSE idempotency_key END"
	}
	_, err := t.change(ctx, tx, update, c.ids(), isLocked)
	return err
}

func (t table) readJobs(ctx context.Context, tx *sql.Tx, c *claim) error {
	byID := make(map[int64]*claimedRow, len(c.rows))
	for _, r := range c.rows {
		byID[r.id] = r
	}
	query := fmt.Sprintf("SELECT id, job FROM carillon_outbox WHERE %s AND %s <= %d", idIn(c.ids()), t.sql.JobSize, maxBatchBytes)
	return t.query(ctx, tx, query, nil, func(rows *sql.Rows) error {
		var id int64
		var job []byte
		if err := rows.Scan(&id, &job); err != nil {
			return err
		}
		byID[id].job = job
		return nil
	})
}

func (c *claim) ids() []int64 {
	ids := make([]int64, len(c.rows))
	for i, r := range c.rows {
		ids[i] = r.id
	}
	return ids
}

// settle applies the outcomes to the rows that still belong to the claim, and returns how many it has deleted as accepted.
func (t table) settle(ctx context.Context, c *claim) (relayed int64, err error) {
	groups := map[outcome][]int64{}
	for _, r := range c.rows {
		o := c.encoding.storable(r.outcome)
		if o.state == Parked && r.sequenceKey != "" && r.size <= maxBatchBytes {
			o.tag = c.sequences[slices.IndexFunc(c.sequences, func(m member) bool { return m.id == r.id })].scope.tag()
		}
		groups[o] = append(groups[o], r.id)
	}
	isOurs := fmt.Sprint("claim = ", c.token)
	err = t.transact(ctx, func(tx *sql.Tx) (err error) {
		for o, ids := range groups {
			if o.state == "" {
				relayed, err = t.change(ctx, tx, t.sql.Delete, ids, isOurs)
			} else {
				nextTry := fmt.Sprint(t.sql.Now, " + ", o.delay.Milliseconds())
				if o.tag != 0 {
					nextTry = fmt.Sprint(o.tag)
				}
				update := t.sql.Update + " SET claim = NULL, state = ?, error = ?, next_try = " + nextTry
				if o.clearsDeadline {
					update += ", create_before = NULL"
				}
				args := []any{string(o.state), o.reason}
				if o.sequenceKey != "" {
					update, args = update+", sequence_key = ?", append(args, o.sequenceKey)
				}
				_, err = t.change(ctx, tx, update, ids, isOurs, args...)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return relayed, err
}
