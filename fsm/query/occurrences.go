package query

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Reasons why an occurrence has no execution yet. The reasons for never getting one
// are in RangeVerdict.
const (
	// WhyWaiting means that the occurrence is not due or has not been processed yet.
	WhyWaiting = "waiting"
	// WhyPaused is like WhyWaiting, but a pause is stopping the job.
	WhyPaused = "paused"
	// WhyQueued means that the occurrence is due and waits for an earlier one to end.
	WhyQueued = "queued"
)

// OccurrenceQuery selects the occurrences of a job.
type OccurrenceQuery struct {
	Tenant, JobID string
	// FromMS and ToMS are inclusive bounds. Zero means from the oldest retained
	// occurrence, and up to the next pending one.
	FromMS, ToMS int64
	// AllKinds includes triggered and backfilled executions.
	AllKinds bool
	// NowMS is the reader's current time, used to compute how far back retention
	// reaches.
	NowMS int64
	// NewestFirst reverses the order, across all pages.
	NewestFirst bool
}

// Occurrence is one scheduled time of a job with its execution, or a range of times
// and the reason why they have none.
type Occurrence struct {
	FromMS, ToMS int64
	Count        uint64
	// Execution is without payload, result and progress.
	Execution *storagev1.Execution
	// Queue is the queue of Execution, which can differ from the job's.
	Queue string
	Why   string
	// RecordedMS is when a range got its verdict; 0: it has none yet.
	RecordedMS int64
}

// Occurrences is a page of occurrences in time order.
type Occurrences struct {
	List []Occurrence
	// Job is the job's row, which may be a tombstone.
	Job *storagev1.Job
	// KnownFromMS is the time before which retention may have removed occurrences. It
	// is never before the job's creation.
	KnownFromMS int64
	// KnownToMS is the time after which occurrences have not been computed yet, or 0
	// if all are known.
	KnownToMS int64
	// Next is the cursor of the next page; nil: this is the last.
	Next []byte
}

// ReadOccurrences returns a page of up to limit occurrences of a job's current
// incarnation; use ReadHistory for earlier ones. ok is false if there is neither a job
// nor a tombstone. It reads about 20,000 rows and the leases, so a page may be
// short or empty and still have a next cursor.
func ReadOccurrences(r rows.Reader, q OccurrenceQuery, cursor []byte, limit int) (page *Occurrences, ok bool) {
	j := rows.ReadJob(r, q.Tenant, q.JobID)
	if j == nil {
		return nil, false
	}
	if q.NewestFirst {
		return readNewestOccurrences(r, q, j, cursor, limit), true
	}
	c := &occurrenceLister{Finder: search.NewFinder(r, 0), q: q, j: j, limit: limit, seeks: maxHistoryRows}
	c.seek(cursor)
	return c.page(), true
}

// occurrenceLister assembles a page of occurrences from all the key spaces that can
// hold them. It reads each in time order from the cursor until it has enough. The page
// ends at the earliest point where any of those reads stopped.
type occurrenceLister struct {
	*search.Finder
	q      OccurrenceQuery
	j      *storagev1.Job
	cursor []byte
	limit  int
	// seeks limits the seeks in the backlog of ready executions.
	seeks int
	// withSteps includes the steps of workflows, although they are not occurrences.
	withSteps bool
	// withTemplates keeps the executions' settings, such as their queues, which a page of occurrences leaves out.
	withTemplates bool
	// isHistory includes all incarnations and the late attempts, and keeps the templates. j may then be nil.
	isHistory bool

	// fromMS is the start time, from the query or the cursor.
	fromMS int64
	items  []listedOccurrence
	bytes  int
	// end is the sort key from which items may be missing, or nil if none are.
	end []byte
}

// listedOccurrence is an occurrence with its sort key: time, kind and discriminator.
type listedOccurrence struct {
	order []byte
	Occurrence
	// verdict is the row of a range. isLate means that Execution is the row of a late attempt.
	verdict *storagev1.RangeVerdict
	isLate  bool
	// size is that of an execution's row.
	size int
}

func occurrenceOrder(nominalMS int64, char byte, discriminator string) []byte {
	return append(append(keys.AppendTime(nil, nominalMS), char), discriminator...)
}

func timeOfOrder(order []byte) int64 {
	k := keys.ReadPart(order)
	return k.Time()
}

// orderOf returns the sort key of a row. tail distinguishes the rows that have the same identity.
func (c *occurrenceLister) orderOf(id *keys.Identity, char byte, tail []byte) []byte {
	order := occurrenceOrder(id.NominalMS, char, id.Discriminator)
	if c.isHistory {
		order = append(binary.BigEndian.AppendUint64(append(order, 0), id.Incarnation), tail...)
	}
	return order
}

func (c *occurrenceLister) page() *Occurrences {
	out := &Occurrences{Job: c.j}
	groups := c.groups()
	for _, group := range groups {
		c.group(group, max(1, maxHistoryRows/len(groups)))
	}
	c.leased()
	c.ready()
	c.ofJob(out)
	items, next := c.cut()
	out.List, out.Next = occurrencesIn(items), next
	return out
}

func occurrencesIn(items []listedOccurrence) (list []Occurrence) {
	for _, item := range items {
		list = append(list, item.Occurrence)
	}
	return list
}

// seek makes the following reads begin at a sort key, which may be nil.
func (c *occurrenceLister) seek(cursor []byte) {
	c.cursor, c.fromMS = cursor, max(c.q.FromMS, 0)
	if len(cursor) > 0 {
		c.fromMS = max(c.fromMS, timeOfOrder(cursor))
	}
}

// cut sorts the collected items, and returns those of the page and the cursor of the next.
func (c *occurrenceLister) cut() (page []listedOccurrence, next []byte) {
	slices.SortFunc(c.items, func(a, b listedOccurrence) int { return bytes.Compare(a.order, b.order) })
	n := 0
	for n < len(c.items) && n < c.limit && !c.beyond(c.items[n].order) {
		n++
	}
	if n < len(c.items) && !c.beyond(c.items[n].order) {
		return c.items[:n], c.items[n].order
	}
	return c.items[:n], c.end
}

func (c *occurrenceLister) beyond(order []byte) bool {
	return c.end != nil && bytes.Compare(order, c.end) >= 0
}

// truncateAt records that items from the sort key order onwards may be missing.
func (c *occurrenceLister) truncateAt(order []byte) {
	if !c.beyond(order) {
		c.end = order
	}
}

// add adds an occurrence if it is within the query's range and not on an earlier page.
func (c *occurrenceLister) add(o listedOccurrence) {
	if bytes.Compare(o.order, c.cursor) < 0 || o.ToMS < c.q.FromMS || c.q.ToMS != 0 && o.FromMS > c.q.ToMS {
		return
	}
	c.items, c.bytes = append(c.items, o), c.bytes+o.size
}

func (c *occurrenceLister) addExecution(e *storagev1.Execution) {
	if !c.isHistory && e.Incarnation != c.j.Incarnation || !c.q.AllKinds && e.Kind != storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE ||
		rows.IsStep(e) && !c.withSteps {
		return
	}
	size, queue := e.SizeVT(), e.Template.GetQueue()
	e.Result = nil
	if !c.isHistory {
		e.Progress = nil
	}
	if !c.withTemplates && !c.isHistory {
		e.Template = nil
	}
	c.add(listedOccurrence{
		order:      c.orderOf(new(keys.IdentityOf(e)), keys.KindChar(e.Kind), nil),
		Occurrence: Occurrence{FromMS: e.NominalMs, ToMS: e.NominalMs, Count: 1, Execution: e, Queue: queue},
		size:       size,
	})
}

func (c *occurrenceLister) addWithout(nominalMS int64, why string) {
	c.add(listedOccurrence{
		order:      occurrenceOrder(nominalMS, keys.CharSchedule, ""),
		Occurrence: Occurrence{FromMS: nominalMS, ToMS: nominalMS, Count: 1, Why: why},
	})
}

func (c *occurrenceLister) addVerdict(v *storagev1.RangeVerdict, incarnation uint64, discriminator string) {
	id := keys.Identity{Incarnation: incarnation, NominalMS: v.FromMs, Discriminator: discriminator}
	c.add(listedOccurrence{
		order:      c.orderOf(&id, keys.CharRange, nil),
		Occurrence: Occurrence{FromMS: v.FromMs, ToMS: v.ToMs, Count: v.Count, Why: v.Why, RecordedMS: v.RecordedMs},
		verdict:    v,
	})
}

// rowGroup is the rows of one key space that have one kind, in the order of their nominal instants. Its prefix ends before
// the instant.
type rowGroup struct {
	prefix      []byte
	incarnation uint64
	char        byte
}

// groups lists the places whose keys start with the job.
func (c *occurrenceLister) groups() (groups []rowGroup) {
	chars := []byte{keys.CharSchedule}
	if c.q.AllKinds {
		chars = append(chars, keys.CharTrigger, keys.CharBackfill)
	}
	add := func(prefix []byte, chars ...byte) {
		for _, char := range chars {
			id := keys.Identity{Tenant: c.q.Tenant, JobID: c.q.JobID, Incarnation: c.j.Incarnation}
			key := keys.AppendIdentity(bytes.Clone(prefix), &id, char)
			// Cut off what follows the kind: the time, and the terminator of an empty
			// discriminator.
			groups = append(groups, rowGroup{key[:len(key)-8-1], c.j.Incarnation, char})
		}
	}
	for _, kind := range [...]byte{keys.KindRetrying, keys.KindDead, keys.KindHeld} {
		add([]byte{kind}, chars...)
	}
	for _, bucket := range c.LiveBuckets() {
		add(keys.EndedBucket(bucket), append(chars, keys.CharRange)...)
	}
	return groups
}

// group reads up to most rows of a group, or one page's worth.
func (c *occurrenceLister) group(g rowGroup, most int) {
	end := keys.PrefixEnd(g.prefix)
	if c.q.ToMS != 0 {
		end = keys.AppendTime(bytes.Clone(g.prefix), c.q.ToMS+1)
	}
	read, had := 0, len(c.items)
	c.Rows.Scan(c.startOf(g), end, func(key, value []byte) bool {
		k := keys.ReadPart(key[len(g.prefix):])
		id := keys.Identity{Tenant: c.q.Tenant, JobID: c.q.JobID, Incarnation: g.incarnation}
		id.NominalMS, id.Discriminator = k.Time(), k.Name()
		id.Kind, _ = keys.CharKind(g.char)
		var tail []byte
		if g.char == keys.CharLate { // a repeated report can be stored in several buckets
			tail = append(binary.BigEndian.AppendUint64(nil, k.U64()), g.prefix...)
		}
		if !k.End() {
			panic(keys.Corrupt(key))
		}
		order := c.orderOf(&id, g.char, tail)
		if bytes.Compare(order, c.cursor) < 0 {
			return true
		}
		if read > 0 && (read >= most || len(c.items)-had >= c.limit || c.bytes >= bound.MaxPageBytes) {
			c.truncateAt(order)
			return false
		}
		read++
		c.Spend()
		if g.char == keys.CharLate {
			late := Occurrence{FromMS: id.NominalMS, ToMS: id.NominalMS, Execution: rows.DecodeNamed(key, bytes.Clone(value), &id)}
			c.add(listedOccurrence{order: order, Occurrence: late, isLate: true})
		} else {
			c.row(key, bytes.Clone(value), &id)
		}
		return true
	})
}

// startOf returns a key before which a group has no row that the lister needs. Skipped ranges are needed from the first one, because a
// range that contains the query's start begins before it.
func (c *occurrenceLister) startOf(g rowGroup) []byte {
	fromMS := c.fromMS
	if g.char == keys.CharRange {
		fromMS = 0
		if len(c.cursor) > 0 {
			fromMS = timeOfOrder(c.cursor)
		}
	}
	start := keys.AppendTime(bytes.Clone(g.prefix), fromMS)
	if rest, isWithin := bytes.CutPrefix(c.cursor, occurrenceOrder(fromMS, g.char, "")); isWithin {
		discriminator, _, _ := bytes.Cut(rest, []byte{0})
		start = append(start, discriminator...)
	}
	return start
}

func (c *occurrenceLister) row(key, value []byte, id *keys.Identity) {
	switch {
	case key[0] == keys.KindEnded && id.Kind == storagev1.ExecutionKind_EXECUTION_KIND_UNSPECIFIED:
		v := &storagev1.RangeVerdict{}
		rows.MustDecode(key, value, v.UnmarshalVT)
		c.addVerdict(v, id.Incarnation, id.Discriminator)
	case key[0] == keys.KindRetrying:
		if e, _ := c.At(keys.ExecutionTimer(rows.RetryTime(key, value), keys.TimerRetry, id), id); e != nil {
			c.addExecution(e)
		}
	default:
		c.addExecution(rows.DecodeNamed(key, value, id))
	}
}

// leased walks the leases, which have no index by job. Only the job's are decoded.
func (c *occurrenceLister) leased() {
	search.ScanRecentLeases(c.Rows, func(key, value []byte) bool {
		tenant, jobID := rows.JobOfLease(key, value)
		if string(tenant) == c.q.Tenant && string(jobID) == c.q.JobID {
			c.addExecution(rows.DecodeExecution(key, bytes.Clone(value)))
		}
		return true
	})
}

// readyStream is the ready rows of a stream whose keys hold one jitter offset.
type readyStream struct {
	prefix   []byte
	offsetMS int64
}

// ready reads the job's ready executions.
func (c *occurrenceLister) ready() {
	streams := c.streams()
	for _, s := range streams {
		c.stream(s, max(1, c.seeks/len(streams)))
	}
}

// streams lists the tenant's streams that have rows, within bound.MaxListSeeks. It never misses the job's own. See search.Finder.ready.
func (c *occurrenceLister) streams() (streams []readyStream) {
	var prefixes [][]byte
	f := search.NewFinder(skipIdle(c.Rows), bound.MaxListSeeks)
	f.Streams(c.q.Tenant, func(_, _ string, _ uint32, prefix []byte) bool {
		prefixes = append(prefixes, prefix)
		return true
	})
	own := keys.ReadyStreamPrefix(c.j.Queue, c.j.Priority, c.q.Tenant, c.j.FairnessKey)
	if t := c.j.Template; t != nil {
		own = keys.ReadyStreamPrefix(t.Queue, t.Priority, c.q.Tenant, t.FairnessKey)
	}
	if f.Exceeded() && !slices.ContainsFunc(prefixes, func(prefix []byte) bool { return bytes.Equal(prefix, own) }) {
		prefixes = append(prefixes, own)
	}
	offsetsMS := append(slices.Clone(series.Offsets(c.j)), 0)
	for _, prefix := range prefixes {
		for _, offsetMS := range offsetsMS {
			streams = append(streams, readyStream{prefix, offsetMS})
		}
	}
	return streams
}

// stream reads the job's ready executions in a stream. The stream also holds other jobs' executions, so it seeks from one nominal time
// to the next, at most most times.
func (c *occurrenceLister) stream(s readyStream, most int) {
	prefix, offsetMS := s.prefix, s.offsetMS
	end := keys.PrefixEnd(prefix)
	if c.q.ToMS != 0 {
		end = keys.AppendTime(bytes.Clone(prefix), c.q.ToMS+offsetMS+1)
	}
	had := len(c.items)
	for atMS, seeks := c.fromMS, 0; ; seeks++ {
		if seeks >= most || len(c.items)-had > c.limit {
			c.truncateAt(keys.AppendTime(nil, atMS))
			return
		}
		c.Spend()
		next := int64(-1)
		c.Rows.Scan(keys.AppendName(keys.AppendTime(bytes.Clone(prefix), atMS+offsetMS), c.q.JobID), end, func(key, value []byte) bool {
			id, due := keys.MustIdentity(key), keys.ReadPart(key[len(prefix):])
			next = due.Time() - offsetMS
			if id.JobID != c.q.JobID || next != atMS {
				if id.JobID > c.q.JobID {
					next++
				}
				return false
			}
			if id.IsStep() && id.Incarnation == c.j.Incarnation && (!c.withSteps || len(c.items)-had > c.limit) {
				next++ // steps sort after the job's other executions for this time
				return false
			}
			if id.NominalMS == atMS { // otherwise it has another offset
				c.addExecution(rows.DecodeExecution(key, bytes.Clone(value)))
			}
			next = -1
			return true
		})
		if next < 0 {
			return
		}
		atMS = c.firstPossible(next, offsetMS)
	}
}

// firstPossible skips the nominal times from atMS on that the executions of a job with jitter cannot have. That saves seeks, because such
// jobs are due at any millisecond. Triggered executions have no jitter, and can have any time.
func (c *occurrenceLister) firstPossible(atMS, offsetMS int64) int64 {
	j := c.j
	switch every := j.Schedule.GetEvery(); {
	case j.Schedule.GetSpreadMs() == 0 || atMS <= j.RedefinedMs || offsetMS == 0 && j.Triggered:
		return atMS
	case every != nil:
		return atMS + series.FloorMod(every.AnchorMs-atMS, every.IntervalMs)
	case j.Schedule.Cron != nil && j.WatermarkMs%1000 == 0: // cron expressions name whole seconds
		return atMS + series.FloorMod(-atMS, 1000)
	default:
		return atMS
	}
}

// ofJob adds the waiting and queued occurrences that the job's row describes, and sets
// the known time range.
func (c *occurrenceLister) ofJob(out *Occurrences) {
	j, t := c.j, c.j.Template
	if series.IsOneShot(j) {
		_, e := search.Waiting(c.Rows, c.q.Tenant, c.q.JobID, j)
		switch {
		case e != nil:
			t = e.Template
			c.addExecution(e)
		case j.Template != nil:
			c.addWithout(j.Schedule.GetAtMs(), WhyPaused)
		}
	} else if j.State != storagev1.JobState_JOB_STATE_DELETED {
		for _, at := range j.QueuedMs {
			c.addWithout(at, WhyQueued)
		}
		c.pending()
		if series.ExceedsHorizon(j) {
			out.KnownToMS = max(j.Horizon.GetToMs(), j.WatermarkMs)
		}
	}
	queue := j.Queue
	if t != nil {
		queue = t.Queue
	}
	kept := settings.RetentionMS(t, settings.ReadQueue(c.Rows, queue), settings.ReadTenant(c.Rows, c.q.Tenant))
	out.KnownFromMS = max(j.CreatedMs, c.q.NowMS-kept)
}

// pending adds the undecided occurrences in the query's range, or only the next one if
// the range has no end.
func (c *occurrenceLister) pending() {
	j, why := c.j, WhyWaiting
	switch {
	case j.State == storagev1.JobState_JOB_STATE_PAUSED, j.Parked:
		why = WhyPaused
	case j.State == storagev1.JobState_JOB_STATE_EXHAUSTED && series.Ended(j) && series.RunsLeft(j) > 0:
		// The schedule may have skipped times after its last occurrence.
	case j.State != storagev1.JobState_JOB_STATE_ACTIVE:
		return
	}
	first, ok := series.Next(j, j.WatermarkMs)
	for _, v := range j.Horizon.GetSkipped() {
		if v.ToMs > j.WatermarkMs && (c.q.ToMS != 0 || !ok || v.FromMs <= first) {
			c.addVerdict(v, j.Incarnation, v.Why)
		}
	}
	if !ok {
		return
	}
	left := series.RunsLeft(j)
	at := first
	if c.q.ToMS != 0 && c.fromMS > first {
		if at, ok = series.Next(j, c.fromMS-1); !ok {
			return
		}
		left -= min(left, series.Count(j, first, at)-1)
	}
	for n := 0; ok && left > 0 && (at <= c.q.ToMS || c.q.ToMS == 0 && n == 0); n++ {
		if n > c.limit {
			c.truncateAt(occurrenceOrder(at, keys.CharSchedule, ""))
			return
		}
		c.addWithout(at, why)
		left--
		at, ok = series.Next(j, at)
	}
}
