// Package staleness defines the age of a stale read, and how it travels from a replica to the caller: first with the reader of a
// shard's rows, and then in a response header. The node, package rpc and the Go client use it. It has no global state.
package staleness

import (
	"net/http"
	"strconv"
	"time"
)

// Header is the response header that holds the age of a stale read in milliseconds. It is missing if the age is unknown.
const Header = "Carillon-Staleness-Ms"

// Age is the time since some rows were last known to be current. The zero value is the age of current rows.
type Age struct {
	Duration time.Duration
	// IsUnknown means that the rows may be of any age.
	IsUnknown bool
}

// Unknown is the age of rows that have never been known to be current.
var Unknown = Age{IsUnknown: true}

// Worse returns the greater of two ages. An unknown age is greater than any other.
func (a Age) Worse(b Age) Age {
	return Age{Duration: max(a.Duration, b.Duration), IsUnknown: a.IsUnknown || b.IsUnknown}
}

// Exceeds reports whether the age may be greater than limit.
func (a Age) Exceeds(limit time.Duration) bool { return a.IsUnknown || a.Duration > limit }

// Of returns the age that a reader of rows reports through a method named Staleness, or Unknown if it has no such method.
func Of(reader any) Age {
	if r, ok := reader.(interface{ Staleness() Age }); ok {
		return r.Staleness()
	}
	return Unknown
}

// Write puts a known age into the headers, rounded up.
func Write(h http.Header, a Age) {
	if !a.IsUnknown {
		h.Set(Header, strconv.FormatInt((a.Duration+time.Millisecond-1).Milliseconds(), 10))
	}
}

// Read returns the age in the headers, or Unknown if it is missing or malformed.
func Read(h interface{ Get(name string) string }) Age {
	ms, err := strconv.ParseUint(h.Get(Header), 10, 43) // any more bits would overflow a Duration
	if err != nil {
		return Unknown
	}
	return Age{Duration: time.Duration(ms) * time.Millisecond}
}
