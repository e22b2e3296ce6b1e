// Package jobid generates the ids of jobs whose creators chose neither an id nor a key. The API, the Go client and the benchmark
// call it, and the TypeScript client has the same format. It is safe for concurrent use.
//
// An id begins with the time, so a tenant's new jobs are adjacent in the store. Writing them, and checking that their ids are
// unused, then touches a few recent tables. Only speed depends on that order, so a wrong clock is harmless.
package jobid

import (
	"crypto/rand"
	"encoding/binary"
	"sync/atomic"
	"time"
)

const (
	// Len is the length of an id.
	Len = 20
	// timeDigits hold the microseconds since 1970 until the year 2398. The other digits hold 64 random bits.
	timeDigits = 9
	// digits are in byte order, and need no escaping in URLs, shells or file names.
	digits = "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
)

// lastMicros is the time in this process's latest id.
var lastMicros atomic.Int64

// New returns an id that sorts after all that this process has generated. Only ids of the same microsecond can collide: among a
// billion jobs that are created at 100,000 a second, the chance of any collision is below 10^-11.
func New() string {
	var random [8]byte
	_, _ = rand.Read(random[:]) // it never fails
	for now := time.Now().UnixMicro(); ; {
		last := lastMicros.Load()
		if next := max(now, last+1); lastMicros.CompareAndSwap(last, next) {
			return Format(next, binary.BigEndian.Uint64(random[:]))
		}
	}
}

// Format returns the id with the given time and random part.
func Format(unixMicros int64, random uint64) string {
	var id [Len]byte
	putDigits(id[:timeDigits], uint64(unixMicros))
	putDigits(id[timeDigits:], random)
	return string(id[:])
}

func putDigits(dst []byte, n uint64) {
	for i := len(dst) - 1; i >= 0; i-- {
		dst[i] = digits[n%62]
		n /= 62
	}
}
