package partition

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// SplitWriter receives the rows of a child. Set takes ownership of key and value.
type SplitWriter interface {
	Set(key, value []byte)
	Delete(key []byte)
	DeleteRange(start, end []byte)
}

// SplitChildren is where a [SplitCopy] writes. It never reads them.
type SplitChildren struct{ Heir, Other SplitWriter }

// SplitCopy builds one replica's children while their parent keeps running.
//
// Its invariant is that the children hold exactly their parts of the parent's rows below a cursor.
// Step moves the cursor, and Mirror repeats the parent's writes behind it. The caller must therefore
// pass every write through Mirror, and commit the parent's rows, the children's rows and the result of
// Encode together. If the parent changes in another way, as by a snapshot, it must empty the children
// and start a new SplitCopy.
//
// A SplitCopy has a fixed size, and is not safe for concurrent use.
type SplitCopy struct {
	split       *storagev1.Split
	cursor      []byte
	rows, bytes uint64
	// counted holds the gauges of the other child's rows. The heir's are the rest of the parent's.
	counted storagev1.Meta
}

// NewSplitCopy starts one replica's copy for a split. The children must have no rows.
func NewSplitCopy(s *storagev1.Split) *SplitCopy {
	return &SplitCopy{split: s, cursor: keys.StateStart}
}

// DecodeSplitCopy resumes a copy from the result of its Encode method.
func DecodeSplitCopy(encoded []byte) (*SplitCopy, error) {
	stored := &storagev1.SplitCopy{}
	if err := stored.UnmarshalVT(encoded); err != nil {
		return nil, fmt.Errorf("decode the progress of a split: %w", err)
	}
	c := &SplitCopy{split: stored.Split, cursor: stored.Cursor, rows: stored.Rows, bytes: stored.Bytes}
	gauges := rows.GaugesOf(&c.counted)
	if c.split == nil || len(stored.Gauges) < requiredGauges || len(stored.Gauges) > len(gauges) {
		return nil, errors.New("decode the progress of a split: the record is incomplete")
	}
	for i, n := range stored.Gauges {
		*gauges[i].Value = n
	}
	return c, nil
}

// requiredGauges is the number of gauges in version 0.3.0, which added splits. Later ones are stored only when they are in use, so that a
// copy survives an upgrade and its rollback.
const requiredGauges = 11

// Encode returns the state from which the copy resumes after a restart.
func (c *SplitCopy) Encode() []byte {
	stored := &storagev1.SplitCopy{Split: c.split, Cursor: c.cursor, Rows: c.rows, Bytes: c.bytes}
	for _, g := range rows.GaugesOf(&c.counted) {
		stored.Gauges = append(stored.Gauges, *g.Value)
	}
	if c.counted.Suspended == 0 {
		stored.Gauges = stored.Gauges[:requiredGauges]
	}
	return rows.MustEncode(stored.MarshalVT())
}

// Split returns the split that is being copied. It must not be modified.
func (c *SplitCopy) Split() *storagev1.Split { return c.split }

// Done reports whether the cursor has passed all rows.
func (c *SplitCopy) Done() bool { return bytes.Equal(c.cursor, keys.StateEnd) }

// Copied returns the number and the size of the rows that the cursor has passed.
func (c *SplitCopy) Copied() (rows, bytes uint64) { return c.rows, c.bytes }

// Step copies the next rows: at most maxRows and maxBytes, but at least one. It writes only after
// its scan has ended, so parent and children may share a batch.
func (c *SplitCopy) Step(parent rows.Reader, to SplitChildren, maxRows, maxBytes int) {
	if c.Done() {
		return
	}
	var page []rows.Row
	size, next := 0, keys.StateEnd
	parent.Scan(c.cursor, keys.StateEnd, func(key, value []byte) bool {
		if len(page) > 0 && (len(page) >= maxRows || size+len(key)+len(value) > maxBytes) {
			next = bytes.Clone(key)
			return false
		}
		page = append(page, rows.Row{Key: bytes.Clone(key), Value: bytes.Clone(value)})
		size += len(key) + len(value)
		return true
	})
	for _, row := range page {
		c.put(to, sideOf(c.split, row.Key, row.Value), row.Key, row.Value)
	}
	c.cursor, c.rows, c.bytes = next, c.rows+uint64(len(page)), c.bytes+uint64(size)
}

// Finish writes the children's meta rows, which completes them. It panics unless the copy is done and
// parent is the meta row of the shard that this split has sealed.
func (c *SplitCopy) Finish(parent *storagev1.Meta, to SplitChildren) {
	if !c.Done() || parent.Seal == nil || !SameSplit(parent.Split, c.split) {
		panic(fmt.Errorf("the split of shard %d cannot finish before it is copied and sealed", c.split.Parent))
	}
	heirRow, otherRow := divideMeta(parent, &c.counted)
	to.Heir.Set(keys.Meta(), heirRow)
	to.Other.Set(keys.Meta(), otherRow)
}

// Mirror returns the State to which the parent's entries must be applied. The parent gets exactly
// the writes that it would get without it.
func (c *SplitCopy) Mirror(parent rows.State, to SplitChildren) rows.State {
	return &mirror{parent, c, to}
}

// put writes and counts a row, and takes ownership of it.
func (c *SplitCopy) put(to SplitChildren, owners side, key, value []byte) {
	switch owners {
	case heir:
		to.Heir.Set(key, value)
	case other:
		count(&c.counted, key, value, 1)
		to.Other.Set(key, value)
	case both:
		to.Heir.Set(bytes.Clone(key), valueIn(heir, both, key, bytes.Clone(value)))
		to.Other.Set(key, valueIn(other, both, key, value))
	}
}

// count adjusts the gauge that counts a row, if there is one.
func count(gauges *storagev1.Meta, key, value []byte, by int) {
	if n := rows.GaugeOf(gauges, key, value); n != nil {
		*n += uint64(by)
	}
}

// SameSplit reports whether two splits are equal. Either may be nil.
func SameSplit(x, y *storagev1.Split) bool {
	return x.GetParent() == y.GetParent() && x.GetHeir() == y.GetHeir() && x.GetOther() == y.GetOther() &&
		x.GetPivot() == y.GetPivot() && x.GetMapVersion() == y.GetMapVersion()
}

// mirror is a parent's State that repeats the writes behind a copy's cursor in the children.
type mirror struct {
	rows.State
	copy *SplitCopy
	to   SplitChildren
}

func (m *mirror) isCopied(key []byte) bool { return bytes.Compare(key, m.copy.cursor) < 0 }

// Set assumes that a row it replaces belongs to the same child, which holds because lease keys are
// never reused.
func (m *mirror) Set(key, value []byte) {
	if m.isCopied(key) {
		owners := sideOf(m.copy.split, key, value)
		m.uncount(owners, key)
		m.copy.put(m.to, owners, bytes.Clone(key), bytes.Clone(value))
	}
	m.State.Set(key, value)
}

func (m *mirror) Delete(key []byte) {
	if m.isCopied(key) {
		var value []byte
		if key[0] == keys.KindLeased {
			value, _ = m.Get(key)
		}
		owners := sideOf(m.copy.split, key, value)
		m.uncount(owners, key)
		if owners&heir != 0 {
			m.to.Heir.Delete(key)
		}
		if owners&other != 0 {
			m.to.Other.Delete(key)
		}
	}
	m.State.Delete(key)
}

// DeleteRange leaves the gauges alone. Apply removes only events, figures, history, payloads, logs and the
// rows of runs by range, and no gauge counts those.
func (m *mirror) DeleteRange(start, end []byte) {
	if m.isCopied(start) {
		m.to.Heir.DeleteRange(start, end)
		if start[0] != keys.KindEvent {
			m.to.Other.DeleteRange(start, end)
		}
	}
	m.State.DeleteRange(start, end)
}

// uncount removes the row that is stored at key from the gauges. It reads only rows that may count.
func (m *mirror) uncount(owners side, key []byte) {
	// Only these rows count with some values but not with an empty one.
	needsValue := key[0] == keys.KindSequence || key[0] == keys.KindTimer && keys.TimerKindOf(key) == keys.TimerRetry
	if owners != other || !needsValue && rows.GaugeOf(&m.copy.counted, key, nil) == nil {
		return
	}
	if value, ok := m.Get(key); ok {
		count(&m.copy.counted, key, value, -1)
	}
}

// SealedRefusal returns the refusal of a command to the shard that s has sealed.
func SealedRefusal(s *storagev1.Split) *result.Refusal {
	r := result.Refuse(result.Sealed, "shard %d has been split into shards %d and %d", s.Parent, s.Heir, s.Other)
	r.Version = s.MapVersion
	return r
}
