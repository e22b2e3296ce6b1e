package expand

import (
	"cmp"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// maxShiftMS is the furthest that a change of time zone data is assumed to move an occurrence.
	maxShiftMS = 3 * 60 * 60 * 1000
	// shiftStepMS is the distance between the shifts that are tried. Today's offsets from UTC are all multiples of it.
	shiftStepMS = 15 * 60 * 1000
)

// pairing matches a job's stored instants with the instants of the same occurrences under the evaluator's time zone data.
//
// A horizon holds instants, not local times, and the data that it was computed with is no longer available. However, a
// change of data moves consecutive occurrences by the same small amount and keeps their order, so the two sequences can be
// aligned.
type pairing struct {
	// stored[i] and own[i] are the same occurrence, as stored and as the evaluator computes it. own may be longer.
	stored, own []int64
	// hasLastRun is set if stored[0] is the watermark, an occurrence that is already decided.
	hasLastRun bool
	// complete is set if every instant of the horizon has a match.
	complete bool
}

// shift is how much later the evaluator's data puts occurrence i.
func (p *pairing) shift(i int) int64 { return p.own[i] - p.stored[i] }

// changes counts how often the shift differs from that of the occurrence before.
func (p *pairing) changes() (n int) {
	for i := 1; i < len(p.stored); i++ {
		if p.shift(i) != p.shift(i-1) {
			n++
		}
	}
	return n
}

// isBetter prefers the pairing that explains more instants, then the one with fewer changes, then the smaller shift.
func (p *pairing) isBetter(than *pairing) bool {
	if len(p.stored) != len(than.stored) || len(p.stored) == 0 {
		return len(p.stored) > len(than.stored)
	}
	a, b := p.shift(0), than.shift(0)
	return cmp.Or(cmp.Compare(p.changes(), than.changes()), cmp.Compare(max(a, -a), max(b, -b))) < 0
}

// pair finds the best pairing for a job. It is empty if no stored instant has a partner.
func (e *Evaluator) pair(j *storagev1.Job) (best pairing, err error) {
	sequences := [][]int64{j.Horizon.NextMs}
	if j.Runs > 0 && j.WatermarkMs%1000 == 0 {
		// The watermark is the last occurrence, unless an update has moved it to its own time. Occurrences are on whole seconds,
		// and updates almost never are.
		sequences = append(sequences, slices.Concat([]int64{j.WatermarkMs}, j.Horizon.NextMs))
	}
	for i, stored := range sequences {
		if len(stored) == 0 {
			continue
		}
		// Try earlier matches first, so that a tie goes to the pairing that drops no occurrence.
		for at := stored[0] - maxShiftMS; at <= stored[0]+maxShiftMS; {
			own, err := e.instants(j.Schedule.Cron, at-1, len(stored)+horizon)
			if err != nil {
				return pairing{}, err
			}
			if len(own) == 0 {
				break
			}
			if p := align(stored, own, i == 1); p.isBetter(&best) {
				best = p
			}
			at += ((own[0]-at)/shiftStepMS + 1) * shiftStepMS
		}
	}
	return best, nil
}

// align pairs two sequences from the start for as long as their instants are within maxShiftMS of each other.
func align(stored, own []int64, hasLastRun bool) pairing {
	n := 0
	for n < min(len(stored), len(own)) && max(own[n]-stored[n], stored[n]-own[n]) <= maxShiftMS {
		n++
	}
	if hasLastRun && n == 1 && len(stored) > 1 {
		return pairing{} // Only the watermark matches, so the match is a coincidence.
	}
	return pairing{stored: stored[:n:n], own: own, hasLastRun: hasLastRun, complete: n == len(stored)}
}

// instants returns a schedule's next n instants after fromMS, or all that it has left.
func (e *Evaluator) instants(c *storagev1.Cron, fromMS int64, n int) (list []int64, err error) {
	for len(list) < n {
		h, err := e.Horizon(c, fromMS, n-len(list))
		if err != nil {
			return nil, err
		}
		if list = append(list, h.NextMs...); h.Ended || h.ToMs <= fromMS {
			break
		}
		fromMS = h.ToMs
	}
	return list, nil
}
