package reconcile

import (
	"encoding/binary"
	"errors"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
)

// Cursor is where the check of a shard continues. It may point into the middle of a job.
type Cursor struct {
	Job      keys.JobRef
	position position
}

// position is the progress within one job. Its fields are exported for encoding/binary.
type position struct {
	Incarnation uint64
	// AtMS is the first time that has not been processed. It starts at 0 and not at the
	// start of the range, because a range verdict that began earlier can reach into it.
	AtMS int64
	// CoveredToMS holds the two latest ends of the range verdicts that begin before AtMS,
	// the later one first. UncountedToMS is the latest end of an uncounted verdict.
	CoveredToMS   [2]int64
	UncountedToMS int64
	// DecidedToMS is the job's watermark when a page first ended beyond it, or 0. A verdict
	// that is recorded afterwards can begin before AtMS, where no later page reads it.
	DecidedToMS int64
	// Undecided counts the undecided occurrences so far, which max_runs limits.
	Undecided uint64
}

// Append appends the encoded cursor to b.
func (c Cursor) Append(b []byte) []byte {
	b, _ = binary.Append(b, binary.BigEndian, c.position) // fails only for types without a fixed size
	return append(b, c.Job.Tenant+"\x00"+c.Job.JobID...)
}

// ParseCursor is the inverse of Append.
func ParseCursor(b []byte) (c Cursor, err error) {
	n, err := binary.Decode(b, binary.BigEndian, &c.position)
	if err != nil {
		return Cursor{}, err
	}
	var ok bool
	if c.Job.Tenant, c.Job.JobID, ok = strings.Cut(string(b[n:]), "\x00"); !ok || c.position.AtMS < 0 {
		return Cursor{}, errors.New("malformed cursor")
	}
	return c, nil
}

// cover adds a range verdict.
func (p *position) cover(v query.StoredOutcome) {
	switch {
	case v.Uncounted:
		p.UncountedToMS = max(p.UncountedToMS, v.ToMS)
	case v.ToMS > p.CoveredToMS[0]:
		p.CoveredToMS = [2]int64{v.ToMS, p.CoveredToMS[0]}
	default:
		p.CoveredToMS[1] = max(p.CoveredToMS[1], v.ToMS)
	}
}

// verdicts returns how many counted range verdicts contain AtMS, up to two.
func (p *position) verdicts() (n int) {
	for _, toMS := range p.CoveredToMS {
		if toMS >= p.AtMS {
			n++
		}
	}
	return n
}
