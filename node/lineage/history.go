// Package lineage detects a store whose disk has gone back in time, for example because it was restored from a backup or a
// volume snapshot. Such a store has forgotten votes and log entries that it acknowledged. If it took part in raft again, it
// could form a majority that lacks acknowledged writes.
//
// Every store keeps a History of its runs, with the number of synced writes in each. It announces its current Run to its
// peers ahead of any raft message that depends on a write, and the peers remember the latest announcement on their own disks.
// A disk whose History does not cover what a peer remembers is older than the cluster, or has diverged from it.
//
// Only durable writes are announced, so an ordinary crash never looks like a rollback. A rollback to a point after the last
// announcement that any reachable peer remembers is indistinguishable from a crash.
//
// Package node and the simulation use this package. A Tracker is safe for concurrent use.
//
// The package is not stable: any release may change it.
package lineage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
)

// maxRuns bounds a History. A peer that last heard of an earlier run cannot check the store.
const maxRuns = 256

// Run is one start of a store and its progress. The zero Run means that nothing is known.
type Run struct {
	// Boot numbers the store's starts, from 1.
	Boot uint64
	// ID is random. It tells apart two starts with the same number, made from copies of one disk.
	ID uint64
	// Writes counts the synced writes of the replicas during the run.
	Writes uint64
}

// String describes the run for error messages.
func (r Run) String() string { return fmt.Sprintf("write %d of start %d", r.Writes, r.Boot) }

// History is a store's latest runs, oldest first. Runs of a release that did not record them are missing.
type History []Run

// Last returns the latest run, or the zero Run.
func (h History) Last() Run {
	if len(h) == 0 {
		return Run{}
	}
	return h[len(h)-1]
}

// Covers reports whether a disk with this history holds everything that the store had written when it announced seen.
func (h History) Covers(seen Run) bool {
	if seen.Boot == 0 || len(h) > 0 && seen.Boot < h[0].Boot {
		return true
	}
	return slices.ContainsFunc(h, func(r Run) bool { return r.Boot == seen.Boot && r.ID == seen.ID && r.Writes >= seen.Writes })
}

// Encode returns the form in which a History is stored and sent.
func (h History) Encode() []byte {
	var b []byte
	for _, r := range h {
		b = appendRun(b, r)
	}
	return b
}

// Decode is the inverse of Encode.
func Decode(b []byte) (h History, err error) {
	for len(b) > 0 {
		var r Run
		if r, b, err = cutRun(b); err != nil {
			return nil, err
		}
		if r.Boot <= h.Last().Boot {
			return nil, errors.New("decode history: starts are out of order")
		}
		h = append(h, r)
	}
	return h, nil
}

// runSize is the length of an encoded Run: its three fields, big endian.
const runSize = 3 * 8

var errTruncated = errors.New("decode history: it is truncated")

func appendRun(b []byte, r Run) []byte {
	b = binary.BigEndian.AppendUint64(b, r.Boot)
	b = binary.BigEndian.AppendUint64(b, r.ID)
	return binary.BigEndian.AppendUint64(b, r.Writes)
}

func cutRun(b []byte) (r Run, rest []byte, err error) {
	if len(b) < runSize {
		return Run{}, nil, errTruncated
	}
	r = Run{Boot: binary.BigEndian.Uint64(b), ID: binary.BigEndian.Uint64(b[8:]), Writes: binary.BigEndian.Uint64(b[16:])}
	return r, b[runSize:], nil
}
