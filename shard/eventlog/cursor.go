// Package eventlog reads the event logs of all shards as one stream, and waits for new events. Package rpc serves the stream to
// callers, package reads waits for the results of jobs, and the node measures the lag of named consumers.
//
// It only reads snapshots, so a reader never delays the state machine or holds back retention. A Reader is safe for concurrent use
// and starts no goroutine that outlives a call.
//
// The package is not stable: any release may change it.
package eventlog

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"

	"github.com/carillon-scheduler/carillon/shard"
)

var cursorEnvelope = shard.Envelope{Version: 1, Checksum: crc32.ChecksumIEEE}

// ErrMalformedCursor is the error for a text that Cursor.String did not produce.
var ErrMalformedCursor = errors.New("malformed event cursor")

// Cursor is a position in the event log of every shard. A split appends a position and changes no other; see logSet.
type Cursor struct {
	// cluster is a hash of the cluster's id.
	cluster uint64
	// sinceMS excludes earlier events. It matters if reading began at a time that a shard's clock had not reached yet.
	sinceMS int64
	// next is the index of the log that is read first, so that successive pages take turns among the logs.
	next      int
	positions []position
}

// position locates the next event of one log.
type position struct {
	// history is the shard's Meta.history. A restore or rescue changes it, because offsets may then be used a second time.
	history uint64
	offset  uint64
	// index is the event's position in the record at offset.
	index uint32
}

// String encodes the cursor as URL-safe text. A shard typically takes 8 characters, so that a cursor for 1,024 shards fits into a
// request line. The format is stored in consumers' checkpoints.
func (c Cursor) String() string {
	b := make([]byte, 0, 32+8*len(c.positions))
	for _, n := range []uint64{c.cluster, uint64(c.sinceMS), uint64(c.next)} {
		b = binary.AppendUvarint(b, n)
	}
	var history uint64
	for _, p := range c.positions {
		b = binary.AppendUvarint(b, p.history^history) // usually 0
		b = binary.AppendUvarint(binary.AppendUvarint(b, p.offset), uint64(p.index))
		history = p.history
	}
	return cursorEnvelope.Seal(b)
}

// ParseCursor is the inverse of Cursor.String. Its only error is ErrMalformedCursor.
func ParseCursor(text string) (Cursor, error) {
	b, ok := cursorEnvelope.Open(text)
	number := func(limit uint64) uint64 {
		n, size := binary.Uvarint(b)
		if ok = ok && size > 0 && n <= limit; ok {
			b = b[size:]
		}
		return n
	}
	c := Cursor{cluster: number(math.MaxUint64), sinceMS: int64(number(math.MaxInt64)), next: int(number(math.MaxInt32))}
	var history uint64
	for ok && len(b) > 0 {
		history ^= number(math.MaxUint64)
		c.positions = append(c.positions, position{history, number(math.MaxUint64), uint32(number(math.MaxUint32))})
	}
	if !ok || c.next >= len(c.positions) {
		return Cursor{}, ErrMalformedCursor
	}
	return c, nil
}
