package query

import (
	"bytes"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// endedTag precedes the last byte of an event that ends an attempt, because Event.ended has the highest number and a one-byte value.
var endedTag = protowire.AppendTag(nil, 2000, protowire.VarintType)

// ScanEndedAttempts calls fn with each event that ends an attempt, in the records from one offset up to another. The event is valid only
// during the call. Before each record it calls mayRead with the record's time and size, and stops if that returns false. It returns the
// offset of the first record that it has not read.
func ScanEndedAttempts(r rows.Reader, from, to uint64, mayRead func(atMS int64, size int) bool, fn func(*storagev1.Event)) (next uint64) {
	next = from
	var ev storagev1.Event
	r.Scan(keys.Event(from), keys.Event(to), func(key, record []byte) bool {
		if !bytes.Equal(key, keys.Event(next)) { // offsets are consecutive
			panic(keys.Corrupt(key))
		}
		if !mayRead(timeOfRecord(key, record), len(record)) {
			return false
		}
		eachEvent(key, record, func(_ uint32, _ storagev1.EventType, encoded []byte) {
			if len(encoded) == 0 || !bytes.HasSuffix(encoded[:len(encoded)-1], endedTag) {
				return
			}
			ev.Reset()
			rows.MustDecode(key, encoded, ev.UnmarshalVTUnsafe)
			if ev.Ended != storagev1.Outcome_OUTCOME_UNSPECIFIED {
				fn(&ev)
			}
		})
		next++
		return true
	})
	return next
}
