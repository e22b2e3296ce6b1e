package shard

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
)

// Unavailable is the error for a request that cannot be served right now, for example because its shard has no leader.
type Unavailable struct {
	Reason     string
	RetryAfter time.Duration
	// Ambiguous reports that the command may have been applied despite the error.
	Ambiguous bool
}

func (e *Unavailable) Error() string { return "unavailable: " + e.Reason }

// Overloaded is the error for a request that was rejected because a bounded queue is full. Nothing was accepted.
type Overloaded struct {
	Reason     string
	RetryAfter time.Duration
}

func (e *Overloaded) Error() string { return "overloaded: " + e.Reason }

// Retired is the error for a request to a shard that has been split. The request had no effect. When the gateway returns it, the
// node already has a map without the shard, and the caller repeats its operation with that map, usually through WithMap.
type Retired struct {
	Shard uint32
	// Version is that of the first map without the shard.
	Version uint64
}

func (e *Retired) Error() string {
	return fmt.Sprintf("shard %d was split in map version %d", e.Shard, e.Version)
}

// Unwrap returns an *Unavailable, so that a client retries a call that did not handle the split itself.
func (e *Retired) Unwrap() error { return &Unavailable{Reason: e.Error()} }

// IsRetired reports whether err is caused by a split.
func IsRetired(err error) bool {
	_, ok := errors.AsType[*Retired](err)
	return ok
}

// PartlyDone adapts err for a call that may have done part of its work. An error that promises that nothing was done becomes
// an ambiguous *Unavailable. Any other error is returned unchanged.
func PartlyDone(err error) error {
	if !NothingDone(err) {
		return err
	}
	return &Unavailable{Reason: strings.TrimPrefix(err.Error(), "unavailable: "), Ambiguous: true}
}

// NothingDone reports whether err guarantees that the request had no effect.
func NothingDone(err error) bool {
	var unavailable *Unavailable
	if errors.As(err, &unavailable) {
		return !unavailable.Ambiguous
	}
	return errors.As(err, new(*Overloaded)) || errors.As(err, new(*Refused))
}

// Refused wraps a rejection by the state machine or the control plane as an error.
type Refused struct{ Refusal *result.Refusal }

func (e *Refused) Error() string {
	return fmt.Sprintf("refused: %s", e.Refusal.Message)
}
