// Package jobid generates the ids of jobs whose creators chose neither an id nor a key. The API, the Go client and the benchmark
// call it, and the TypeScript client has the same format. It is safe for concurrent use.
//
// An id begins with the time, so a tenant's new jobs are adjacent in the store. Writing them, and checking that their ids are
// unused, then touches a few recent tables. Only speed depends on that order, so a wrong clock matters only to IsGenerated.
package jobid

import (
	"crypto/rand"
	"encoding/binary"
	"strings"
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

// IsGenerated reports whether New could have returned id between the start of 2025 and a day after now. That range excludes nearly
// all other ids of the same length. It only grows, so a retry is recognized if the first try was.
func IsGenerated(id string, now time.Time) bool {
	earliest, latest := time.Date(2025, time.January, 1, 0, 0, 0, 0, time.UTC), now.Add(24*time.Hour)
	return isWellFormed(id) && id >= Format(earliest.UnixMicro(), 0) && id < Format(latest.UnixMicro(), 0)
}

func isWellFormed(id string) bool { return len(id) == Len && strings.TrimLeft(id, digits) == "" }

func putDigits(dst []byte, n uint64) {
	for i := len(dst) - 1; i >= 0; i-- {
		dst[i] = digits[n%62]
		n /= 62
	}
}
