package partition

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// SplitViews returns the rows that each child gets from a shard whose split has begun. It reads all
// rows once, to count them. The views store nothing, and are valid while parent does not change.
func SplitViews(parent rows.Reader) (heirRows, otherRows rows.Reader) {
	meta, counted := rows.ReadMeta(parent), &storagev1.Meta{}
	parent.Scan(keys.StateStart, keys.StateEnd, func(key, value []byte) bool {
		if n := rows.GaugeOf(counted, key, value); n != nil && sideOf(meta.Split, key, value) == other {
			*n++
		}
		return true
	})
	heirMeta, otherMeta := divideMeta(meta, counted)
	return withMeta{view{parent, meta.Split, heir}, heirMeta}, withMeta{view{parent, meta.Split, other}, otherMeta}
}

// Verify compares a finished copy with the [SplitViews] of its parent, and checks the invariants of both
// children. It returns their digests, which are the same on all replicas at one log index. The copy
// and the three readers must come from one snapshot, which the caller checks for I/O errors afterwards.
func (c *SplitCopy) Verify(parent, heirRows, otherRows rows.Reader) (sums [2]uint64, err error) {
	meta := rows.ReadMeta(parent)
	switch {
	case !SameSplit(meta.Split, c.split):
		return sums, errors.New("the copy belongs to a split that is not running")
	case !c.Done():
		return sums, errors.New("the copy is not complete")
	}
	heirMeta, otherMeta := divideMeta(meta, &c.counted) // check.Shard compares these gauges with the rows
	wantHeir, wantOther := digestChildren(parent, c.split, heirMeta, otherMeta)
	if sums[0], err = verifyChild(c.split.Heir, withMeta{heirRows, heirMeta}, wantHeir); err != nil {
		return sums, err
	}
	sums[1], err = verifyChild(c.split.Other, withMeta{otherRows, otherMeta}, wantOther)
	return sums, err
}

// digestChildren digests the rows that each child should have, in one scan of the parent.
func digestChildren(parent rows.Reader, s *storagev1.Split, heirMeta, otherMeta []byte) (ofHeir, ofOther *check.Digester) {
	ofHeir, ofOther = check.NewDigester(), check.NewDigester()
	metaKey := keys.Meta()
	parent.Scan(keys.StateStart, keys.StateEnd, func(key, value []byte) bool {
		if bytes.Equal(key, metaKey) {
			ofHeir.Add(key, heirMeta)
			ofOther.Add(key, otherMeta)
		}
		owners := sideOf(s, key, value)
		if owners&heir != 0 {
			ofHeir.Add(key, valueIn(heir, owners, key, value))
		}
		if owners&other != 0 {
			ofOther.Add(key, valueIn(other, owners, key, value))
		}
		return true
	})
	return ofHeir, ofOther
}

func verifyChild(shard uint32, copied rows.Reader, want *check.Digester) (sum uint64, err error) {
	sum, n := check.Digest(copied)
	if wantSum, wantN := want.Sum(); sum != wantSum || n != wantN {
		return 0, fmt.Errorf("the copy for shard %d has %d rows with digest %016x, but should have %d with digest %016x",
			shard, n, sum, wantN, wantSum)
	}
	check.Shard(copied, func(v check.Violation) {
		if err == nil {
			err = fmt.Errorf("shard %d would be inconsistent: %s", shard, v)
		}
	})
	return sum, err
}

// view reads a parent's rows as those of one child, without a meta row.
type view struct {
	parent rows.Reader
	split  *storagev1.Split
	child  side
}

func (v view) divide(key, value []byte) ([]byte, bool) {
	owners := sideOf(v.split, key, value)
	if owners&v.child == 0 {
		return nil, false
	}
	return valueIn(v.child, owners, key, value), true
}

func (v view) Get(key []byte) ([]byte, bool) {
	if value, ok := v.parent.Get(key); ok {
		return v.divide(key, value)
	}
	return nil, false
}

func (v view) Scan(start, end []byte, fn func(key, value []byte) bool) {
	v.parent.Scan(start, end, func(key, value []byte) bool {
		value, ok := v.divide(key, value)
		return !ok || fn(key, value)
	})
}

// withMeta adds a meta row to a child's rows.
type withMeta struct {
	rows rows.Reader
	meta []byte
}

func (w withMeta) Get(key []byte) ([]byte, bool) {
	if bytes.Equal(key, keys.Meta()) {
		return w.meta, true
	}
	return w.rows.Get(key)
}

func (w withMeta) Scan(start, end []byte, fn func(key, value []byte) bool) {
	if at := keys.Meta(); bytes.Compare(start, at) <= 0 && (end == nil || bytes.Compare(at, end) < 0) {
		more := true
		w.rows.Scan(start, at, func(key, value []byte) bool {
			more = fn(key, value)
			return more
		})
		if !more || !fn(at, w.meta) {
			return
		}
		start = append(at, 0)
	}
	w.rows.Scan(start, end, fn)
}
