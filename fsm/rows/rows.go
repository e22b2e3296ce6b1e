// Package rows reads, encodes and decodes a shard's rows, and classifies them by the tenant and the gauge that count them. A function that
// cannot report a malformed row panics with keys.CorruptRow. It has no state.
//
// The package is not stable: any release may change it.
package rows

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// storedMessage is a pointer to a message that is stored in rows.
type storedMessage[T any] interface {
	*T
	UnmarshalVT([]byte) error
}

// Get returns a decoded copy of the row at key, or nil if there is none.
func Get[T any, P storedMessage[T]](r Reader, key []byte) P {
	value, ok := r.Get(key)
	if !ok {
		return nil
	}
	m := P(new(T))
	MustDecode(key, value, m.UnmarshalVT)
	return m
}

// Each calls fn with a decoded copy of each row whose key starts with prefix.
func Each[T any, P storedMessage[T]](r Reader, prefix []byte, fn func(P)) {
	ScanPrefix(r, prefix, func(key, value []byte) bool {
		m := P(new(T))
		MustDecode(key, value, m.UnmarshalVT)
		fn(m)
		return true
	})
}

// ScanPrefix calls fn for the rows whose keys start with prefix until it returns false.
func ScanPrefix(r Reader, prefix []byte, fn func(key, value []byte) bool) {
	r.Scan(prefix, keys.PrefixEnd(prefix), fn)
}

// ScanKind calls fn for the rows of a kind until it returns false.
func ScanKind(r Reader, kind byte, fn func(key, value []byte) bool) {
	r.Scan([]byte{kind}, []byte{kind + 1}, fn)
}

// First returns a copy of the first row in [start, end).
func First(r Reader, start, end []byte) (key, value []byte) {
	r.Scan(start, end, func(k, v []byte) bool {
		key, value = bytes.Clone(k), bytes.Clone(v)
		return false
	})
	return key, value
}

// Reader reads a shard's rows. Keys are relative to the shard, and their first byte is
// the row's kind (see package keys). Returned slices must not be modified. A value from Get
// stays valid; those passed by Scan are valid only until fn returns.
//
// The methods return no errors. After an I/O error, the implementation finds no rows
// and reports the error on commit or from its Err method, and the caller discards what
// it computed.
type Reader interface {
	// Get returns the value of key.
	Get(key []byte) (value []byte, ok bool)
	// Scan calls fn for the rows in [start, end) in key order until it returns false.
	Scan(start, end []byte, fn func(key, value []byte) bool)
}

// State is the writable view of a shard's rows that Apply uses. Reads see earlier
// writes. Set takes ownership of key and value.
type State interface {
	Reader
	Set(key, value []byte)
	Delete(key []byte)
	DeleteRange(start, end []byte)
}

// Row is a copy of a row.
type Row struct{ Key, Value []byte }

// Page copies up to limit rows of [start, end); next is where the following ones start, nil if there are none.
func Page(r Reader, start, end []byte, limit int) (rows []Row, next []byte) {
	r.Scan(start, end, func(key, value []byte) bool {
		if len(rows) == limit {
			next = bytes.Clone(key)
			return false
		}
		rows = append(rows, Row{bytes.Clone(key), bytes.Clone(value)})
		return true
	})
	return rows, next
}

func MustEncode(b []byte, err error) []byte {
	if err != nil {
		panic(fmt.Errorf("encode row: %w", err))
	}
	return b
}

func MustDecode(key, value []byte, unmarshal func([]byte) error) {
	if unmarshal(value) != nil {
		panic(keys.Corrupt(key))
	}
}

// ReadMeta returns the shard's own row; that of a fresh shard when there is none.
func ReadMeta(r Reader) *storagev1.Meta {
	meta := &storagev1.Meta{Level: 1}
	if value, ok := r.Get(keys.Meta()); ok {
		MustDecode(keys.Meta(), value, meta.UnmarshalVT)
	}
	return meta
}

// SealOf returns the split that has sealed a shard, or nil. It is cheap enough to precede every read.
func SealOf(r Reader) *storagev1.Split {
	meta, _ := r.Get(keys.Meta())
	if seal, _ := FieldBytes(meta, MetaSeal); seal == nil {
		return nil
	}
	return ReadMeta(r).Split
}

// UnsupportedLevel is the panic value of Apply and Open when the shard needs a newer
// binary.
type UnsupportedLevel struct{ Shard, Level uint32 }

func (u UnsupportedLevel) Error() string {
	return fmt.Sprintf("shard %d needs level %d; this binary knows levels up to %d", u.Shard, u.Level, bound.MaxLevel)
}

// ReadTask returns the task with the given id, or nil.
func ReadTask(r Reader, id string) *storagev1.Task {
	return Get[storagev1.Task](r, keys.Task(id))
}

// Tasks returns the shard's tasks, including finished ones that have not been swept yet.
func Tasks(r Reader) []*storagev1.Task {
	var all []*storagev1.Task
	Each(r, []byte{keys.KindTask}, func(t *storagev1.Task) { all = append(all, t) })
	return all
}

// TaskKeptMS is how long a task is kept after its end.
func TaskKeptMS(t *storagev1.Task) int64 {
	if t.Kind == storagev1.TaskKind_TASK_KIND_BACKFILL {
		return bound.MaxRetentionMS // as long as its executions can be, so that repeating it creates nothing
	}
	return bound.RecordKeptMS
}

// MergeAudit adds to rec what another version of the same record knows. The first outcome
// is final, and the count only grows.
func MergeAudit(rec, other *storagev1.AuditRecord) {
	if rec.Outcome == "" {
		rec.Outcome = other.Outcome
	}
	rec.Count = max(rec.Count, other.Count)
}

// IsAuditRecord reports whether rec is within the state machine's limits. The outcome has
// its own limit, because it may be added later.
func IsAuditRecord(rec *storagev1.AuditRecord) bool {
	if rec == nil || len(rec.Id) != bound.AuditIDBytes || rec.AtMs < -bound.MaxInstantMS || rec.AtMs > bound.MaxInstantMS {
		return false
	}
	text := len(rec.Actor) + len(rec.Address) + len(rec.Action) + len(rec.Target) + len(rec.Detail) + len(rec.RequestId) + len(rec.Node)
	return text <= bound.MaxAuditRecordBytes && len(rec.Outcome) <= bound.MaxNameBytes
}

func EncodeU64(v uint64) []byte { return binary.BigEndian.AppendUint64(make([]byte, 0, 8), v) }

func DecodeU64(b []byte) (uint64, bool) {
	if len(b) != 8 {
		return 0, false
	}
	return binary.BigEndian.Uint64(b), true
}
