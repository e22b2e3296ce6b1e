package query

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Rows can only be scanned forward. To list a job's runs newest first, a binary search therefore finds the longest period up to the
// cursor whose items fit in a page, and the page is reversed.

// periodReader returns the first page of the items in [fromMS, toMS], oldest first, from a forward cursor. A toMS of 0 sets no end.
type periodReader func(fromMS, toMS int64, cursor []byte) (items []listedOccurrence, next []byte)

// newestCursor is the end of the next page, and the forward cursor within that millisecond if it has more items than fit in a page.
func newestCursor(toMS int64, within []byte) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(toMS)), within...)
}

// readNewest returns a page of the items in [startMS, endMS], newest first. nowMS is only where the search begins.
func readNewest(read periodReader, startMS, endMS, nowMS int64, cursor []byte, limit int) (page []listedOccurrence, next []byte) {
	if len(cursor) >= 8 {
		endMS = int64(binary.BigEndian.Uint64(cursor))
	}
	if len(cursor) > 8 {
		return readInstant(read, startMS, endMS, cursor[8:])
	}
	page, more := read(startMS, endMS, nil)
	if more == nil {
		slices.Reverse(page)
		return page, nil
	}
	// The period from tooEarly on does not fit in a page. The one from fits on does, and has the items in page.
	tooEarly, fits := startMS, int64(bound.MaxInstantMS)+1
	if len(page) > 0 {
		tooEarly = max(tooEarly, page[0].FromMS)
	}
	if endMS != 0 {
		fits = endMS + 1
	}
	page = nil
	for fits-tooEarly > 1 && len(page) < limit {
		fromMS := tooEarly + (fits-tooEarly)/2
		if tooEarly < nowMS && nowMS < fromMS {
			fromMS = nowMS
		}
		items, more := read(fromMS, endMS, nil)
		if more != nil {
			tooEarly = fromMS
			continue
		}
		// A range that begins earlier belongs to a later page.
		page, fits = slices.DeleteFunc(items, func(o listedOccurrence) bool { return o.FromMS < fromMS }), fromMS
		if len(page) > limit/2 {
			break
		}
	}
	if len(page) == 0 && fits-1 == endMS {
		return readInstant(read, startMS, endMS, nil)
	}
	slices.Reverse(page)
	return page, cursorBefore(fits, startMS)
}

// readInstant returns a page of the items of one millisecond.
func readInstant(read periodReader, startMS, atMS int64, cursor []byte) (page []listedOccurrence, next []byte) {
	page, next = read(atMS, atMS, cursor)
	if atMS > startMS {
		page = slices.DeleteFunc(page, func(o listedOccurrence) bool { return o.FromMS < atMS })
	}
	if next != nil && bytes.Compare(next, keys.AppendTime(nil, atMS+1)) < 0 {
		return page, newestCursor(atMS, next)
	}
	return page, cursorBefore(atMS, startMS)
}

// cursorBefore returns the cursor for the items before fromMS, or nil if there can be none.
func cursorBefore(fromMS, startMS int64) []byte {
	if fromMS <= max(startMS, 1) {
		return nil
	}
	return newestCursor(fromMS-1, nil)
}

// readNewestOccurrences is ReadOccurrences for a query with NewestFirst.
func readNewestOccurrences(r rows.Reader, q OccurrenceQuery, j *storagev1.Job, cursor []byte, limit int) *Occurrences {
	out := &Occurrences{Job: j}
	read := func(fromMS, toMS int64, cursor []byte) ([]listedOccurrence, []byte) {
		period := q
		period.FromMS, period.ToMS = fromMS, toMS
		c := &occurrenceLister{
			Finder: search.NewFinder(r, 0), q: period, j: j, cursor: cursor, limit: limit, seeks: maxHistoryRows,
			skipsEarlierRanges: fromMS > q.FromMS,
		}
		c.readRows(c.groups())
		if q.ToMS == 0 { // only the next pending occurrence is wanted, wherever the period ends
			c.q.ToMS = 0
		}
		c.ofJob(out)
		c.items = slices.DeleteFunc(c.items, func(o listedOccurrence) bool { return toMS != 0 && o.FromMS > toMS })
		return c.cut()
	}
	items, next := readNewest(read, q.FromMS, q.ToMS, q.NowMS, cursor, limit)
	out.List, out.Next = occurrencesIn(items), next
	return out
}

// readNewestHistory is readHistory with the latest nominal time first.
func readNewestHistory(r rows.Reader, job keys.JobRef, where *storagev1.Selection, cursor []byte, limit int) *History {
	j, groups := rows.ReadJob(r, job.Tenant, job.JobID), historyGroups(r, job.Tenant, job.JobID)
	read := func(fromMS, toMS int64, cursor []byte) ([]listedOccurrence, []byte) {
		c := &occurrenceLister{
			q:      OccurrenceQuery{Tenant: job.Tenant, JobID: job.JobID, FromMS: fromMS, ToMS: toMS, AllKinds: true},
			Finder: search.NewFinder(r, 0), j: j, cursor: cursor, limit: limit, seeks: maxHistoryRows, isHistory: true, skipsEarlierRanges: true,
		}
		c.readRows(groups)
		if j != nil {
			if _, e := search.Waiting(r, job.Tenant, job.JobID, j); e != nil {
				c.addExecution(e)
			}
		}
		return c.cut()
	}
	items, next := readNewest(read, 0, 0, rows.ReadMeta(r).GetClockMs(), cursor, limit)
	h := &History{Next: next}
	for _, o := range items {
		h.add(r, where, o.Execution, o.verdict, o.isLate)
	}
	return h
}

// historyGroups lists the groups of all of a job's incarnations that have rows.
func historyGroups(r rows.Reader, tenant, jobID string) (groups []rowGroup) {
	prefixes := [][]byte{
		keys.OfJob(keys.KindRetrying, tenant, jobID), keys.OfJob(keys.KindDead, tenant, jobID), keys.OfJob(keys.KindHeld, tenant, jobID),
	}
	for _, bucket := range search.NewFinder(r, 0).LiveBuckets() {
		prefixes = append(prefixes, keys.AppendName(keys.AppendName(keys.EndedBucket(bucket), tenant), jobID))
	}
	for _, prefix := range prefixes {
		for from := prefix; ; {
			key, _ := rows.First(r, from, keys.PrefixEnd(prefix))
			if key == nil {
				break
			}
			rest := keys.ReadPart(key[len(prefix):])
			g := rowGroup{prefix: bytes.Clone(key[:len(prefix)+8+1]), incarnation: rest.U64(), char: key[len(prefix)+8]}
			if g.char != keys.CharStep {
				groups = append(groups, g)
			}
			from = keys.PrefixEnd(g.prefix)
		}
	}
	return groups
}
