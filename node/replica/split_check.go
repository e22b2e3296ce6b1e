package replica

import (
	"cmp"
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/store"
)

// CopyCheck is the result of CheckCopy.
type CopyCheck struct {
	// Complete is false if the replica had no complete copy, so that nothing was checked.
	Complete bool
	// Problem says what is wrong with the copy. It is empty if the copy is correct.
	Problem string
	// Digests are the hashes of the heir's and the other child's rows. They are equal on all replicas at one Verify entry.
	Digests [2]uint64

	// parent and since identify the copy.
	parent uint32
	since  uint64
}

// CheckCopy compares a replica's copy of a shard that is being split with the parent's rows, and checks the invariants of both
// children. rows is the snapshot that was taken for a Verify. CheckCopy reads all three shards, and may be called on any goroutine.
// Pass its result to CopyChecked. An error means that the rows could not be read, and says nothing about the copy.
func CheckCopy(ctx context.Context, rows store.Source, parent uint32) (CopyCheck, error) {
	lc, err := loadCopy(rows, parent)
	if err != nil {
		return CopyCheck{}, fmt.Errorf("check the copy of shard %d: %w", parent, err)
	}
	if lc == nil || lc.state == CopyRunning {
		return CopyCheck{}, nil
	}
	open := func(shard uint32) cancellableReader { return cancellableReader{store.NewReader(rows, shard), ctx} }
	original, heir, other := open(parent), open(lc.rows.Split().Heir), open(lc.rows.Split().Other)
	digests, problem := lc.verify(original, heir, other)
	if err := cmp.Or(ctx.Err(), original.Err(), heir.Err(), other.Err()); err != nil {
		return CopyCheck{}, fmt.Errorf("check the copy of shard %d: %w", parent, err)
	}
	check := CopyCheck{Complete: true, Digests: digests, parent: parent, since: lc.since}
	if problem != nil {
		check.Problem = problem.Error()
	}
	return check, nil
}

// verify returns what is wrong with the copy, which may be a row that cannot be decoded.
func (lc *localCopy) verify(parent, heir, other rows.Reader) (digests [2]uint64, problem error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case keys.CorruptRow:
			problem = p
		default:
			panic(p)
		}
	}()
	return lc.rows.Verify(parent, heir, other)
}

// cancellableReader ends its scans when a context ends.
type cancellableReader struct {
	*store.Reader
	ctx context.Context
}

func (r cancellableReader) Scan(start, end []byte, fn func(key, value []byte) bool) {
	r.Reader.Scan(start, end, func(key, value []byte) bool { return r.ctx.Err() == nil && fn(key, value) })
}

// CopyChecked records the result of CheckCopy, unless the copy has been replaced since or has failed another check.
func (c *Core) CopyChecked(check CopyCheck) {
	r := c.replicas.byID[check.parent]
	if r == nil || r.meta().GetSeal() != nil {
		return
	}
	lc := r.split.copy
	if lc == nil || lc.since != check.since || lc.state != CopyComplete && lc.state != CopyVerified {
		return
	}
	lc.state, lc.unsaved = CopyVerified, true
	if check.Problem != "" {
		lc.state = CopyMismatch
	}
	c.replicas.markDirty(r)
}

// CopyChecked records the result of CheckCopy; see Core.CopyChecked. It does not block.
func (h *Host) CopyChecked(check CopyCheck) {
	h.mail.call(func(c *Core) { c.CopyChecked(check) })
}
