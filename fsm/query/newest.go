package query

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Rows can only be scanned forward. To list a job's runs newest first, a search keeps the unread periods of each source, and always
// reads the period that ends last. It reads only a few rows from the period's start, and divides the rest into two halves. A page thus
// reads no row twice, and the number of rows that it reads in vain is logarithmic in the length of the history.

// maxPeriodRows is how many rows are read from a period before it is divided.
const maxPeriodRows = 30

// source adds items to the lister from its cursor on, and records where it has stopped if there are more.
type source func()

// position is a place in the list. The latest millisecond comes first, and the items of one millisecond are in the order of their sort
// keys. An empty order is the start of the millisecond.
type position struct {
	atMS  int64
	order []byte
}

func (p position) compare(q position) int {
	return cmp.Or(cmp.Compare(q.atMS, p.atMS), bytes.Compare(p.order, q.order))
}

func (p position) cursor() []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(p.atMS)), p.order...)
}

// unlisted is an item that has been read or, if it has a source, an unread period. A period begins at the sort key from and ends with
// the millisecond of its position, which is the first that any of its items can have.
type unlisted struct {
	position
	item   listedOccurrence
	source source
	from   []byte
}

// newestSearch reads one page.
type newestSearch struct {
	lister *occurrenceLister
	// keeps reports whether an item belongs in the list.
	keeps func(*listedOccurrence) bool
	// rest is what has not been listed yet, with the first position last.
	rest []*unlisted
}

// page returns up to limit items of the sources from cursor on, newest first. It reads about maxHistoryRows rows, and more only if the
// cursor could not advance otherwise.
func (s *newestSearch) page(sources []source, cursor []byte, limit int) (page []listedOccurrence, next []byte) {
	c := s.lister
	c.limit = min(max(maxHistoryRows/8/len(sources), 2), maxPeriodRows)
	start := position{atMS: cmp.Or(c.q.ToMS, bound.MaxInstantMS)}
	if len(cursor) >= 8 {
		start = position{min(int64(binary.BigEndian.Uint64(cursor)), start.atMS), cursor[8:]}
	}
	s.begin(sources, start)
	for size, lastMS := 0, start.atMS; len(s.rest) > 0; {
		u := s.rest[len(s.rest)-1]
		if u.compare(start) <= 0 {
			c.Spent = 0
		}
		isItem := u.source == nil
		if isItem && (len(page) >= limit || size >= bound.MaxPageBytes) || !isItem && c.Spent >= maxHistoryRows {
			if isItem && u.atMS < lastMS {
				u.order = nil
			}
			next = u.cursor()
			break
		}
		s.rest = s.rest[:len(s.rest)-1]
		if isItem {
			page, size, lastMS = append(page, u.item), size+u.item.size, u.atMS
		} else {
			s.read(u)
		}
	}
	slices.SortFunc(page, func(a, b listedOccurrence) int { return bytes.Compare(b.order, a.order) })
	return page, next
}

// begin adds the periods of each source from start on.
func (s *newestSearch) begin(sources []source, start position) {
	for _, src := range sources {
		if len(start.order) == 0 {
			s.addPeriod(src, nil, start.atMS)
			continue
		}
		s.addPeriod(src, start.order, start.atMS)
		s.addPeriod(src, nil, start.atMS-1)
	}
}

func (s *newestSearch) add(u *unlisted) {
	i, _ := slices.BinarySearchFunc(s.rest, u, func(a, b *unlisted) int { return b.compare(a.position) })
	s.rest = slices.Insert(s.rest, i, u)
}

func (s *newestSearch) addPeriod(src source, from []byte, toMS int64) {
	period := &unlisted{position: position{atMS: toMS}, source: src, from: from}
	if from != nil && timeOfOrder(from) == toMS {
		period.order = from
	}
	s.add(period)
}

// read replaces a period with its first items and the halves of the rest.
func (s *newestSearch) read(period *unlisted) {
	c, toMS := s.lister, period.atMS
	c.items, c.end, c.q.ToMS = c.items[:0], nil, max(toMS, 1) // 0 would set no end
	c.seek(period.from)
	period.source()
	for _, o := range c.items {
		if o.FromMS <= toMS && !c.beyond(o.order) && s.keeps(&o) {
			s.add(&unlisted{position: position{o.FromMS, o.order}, item: o})
		} else {
			c.bytes -= o.size
		}
	}
	if c.end == nil || timeOfOrder(c.end) > toMS {
		return
	}
	fromMS := timeOfOrder(c.end)
	middleMS := fromMS + (toMS-fromMS)/2
	if fromMS <= c.q.NowMS && c.q.NowMS < middleMS { // few items are in the future
		middleMS = c.q.NowMS
	}
	s.addPeriod(period.source, c.end, middleMS)
	if middleMS < toMS {
		s.addPeriod(period.source, keys.AppendTime(nil, middleMS+1), toMS)
	}
}

// readNewestOccurrences is ReadOccurrences for a query with NewestFirst.
func readNewestOccurrences(r rows.Reader, q OccurrenceQuery, j *storagev1.Job, cursor []byte, limit int) *Occurrences {
	out := &Occurrences{Job: j}
	c := &occurrenceLister{Finder: search.NewFinder(r, 0), q: q, j: j}
	ofJob := func() {
		if q.ToMS == 0 { // only the next pending occurrence is wanted, wherever the period ends
			c.q.ToMS = 0
		}
		c.ofJob(out)
	}
	s := newestSearch{lister: c, keeps: func(*listedOccurrence) bool { return true }}
	items, next := s.page(append(c.periodSources(c.groups(), nil), ofJob), cursor, limit)
	out.List, out.Next = occurrencesIn(items), next
	return out
}

// readNewestHistory is ReadSelectedHistory with the latest nominal time first.
func readNewestHistory(r rows.Reader, job keys.JobRef, where *storagev1.Selection, cursor []byte, limit int) *History {
	c := &occurrenceLister{
		Finder: search.NewFinder(r, 0), j: rows.ReadJob(r, job.Tenant, job.JobID), isHistory: true,
		q: OccurrenceQuery{Tenant: job.Tenant, JobID: job.JobID, AllKinds: true, NowMS: rows.ReadMeta(r).GetClockMs()},
	}
	waiting := func() {
		if c.j == nil {
			return
		}
		if _, e := search.Waiting(r, job.Tenant, job.JobID, c.j); e != nil {
			c.addExecution(e)
		}
	}
	s := newestSearch{lister: c, keeps: func(o *listedOccurrence) bool { return isInHistory(r, where, o.Execution, o.verdict, o.isLate) }}
	items, next := s.page(append(c.periodSources(historyGroups(r, job, where), where), waiting), cursor, limit)
	h := &History{Next: next}
	for _, o := range items {
		h.add(o.Execution, o.verdict, o.isLate)
	}
	return h
}

// periodSources returns the groups, the leases and the streams of ready rows. It leaves out what cannot match where, which may be nil.
func (c *occurrenceLister) periodSources(groups []rowGroup, where *storagev1.Selection) (sources []source) {
	for _, g := range groups {
		sources = append(sources, func() { c.group(g, c.limit) })
	}
	if mayHold(keys.KindLeased, where) {
		sources = append(sources, c.leased)
	}
	if c.j != nil && mayHold(keys.KindReady, where) {
		for _, stream := range c.streams() {
			sources = append(sources, func() { c.stream(stream, c.limit) })
		}
	}
	return sources
}

// historyGroups lists the groups of all of a job's incarnations that have rows and can match where, which may be nil.
func historyGroups(r rows.Reader, job keys.JobRef, where *storagev1.Selection) (groups []rowGroup) {
	var prefixes [][]byte
	for _, kind := range [...]byte{keys.KindRetrying, keys.KindDead, keys.KindHeld} {
		if mayHold(kind, where) {
			prefixes = append(prefixes, keys.OfJob(kind, job.Tenant, job.JobID))
		}
	}
	if mayHold(keys.KindEnded, where) {
		for _, bucket := range search.NewFinder(r, 0).LiveBuckets() {
			prefixes = append(prefixes, keys.AppendName(keys.AppendName(keys.EndedBucket(bucket), job.Tenant), job.JobID))
		}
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
