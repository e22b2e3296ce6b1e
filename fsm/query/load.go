package query

import (
	"bytes"
	"math"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The cost of a LoadScan's work, in units of one row that is scanned without being decoded.
const (
	loadDecodeCost = 4
	loadGetCost    = 20
	// loadBytesPerUnit makes rows with large payloads cost more.
	loadBytesPerUnit = 512
)

// maxLoadLookups is the most timers that a LoadScan looks up one by one. Timers are not indexed by tenant, so this spares a small
// tenant the scan of a large tenant's timers.
const maxLoadLookups = 100

// Field numbers of records.proto that a LoadScan reads without decoding the whole row.
const (
	loadJobState   protowire.Number = 3
	loadJobQueue   protowire.Number = 20
	loadScheduleAt protowire.Number = 1
)

// LoadSeries is the remaining occurrences of a recurring job.
type LoadSeries struct {
	Schedule *storagev1.Schedule
	// AfterMS is the nominal time after which occurrences count, and RunsLeft is the most that the job may still have.
	AfterMS  int64
	RunsLeft uint64
}

// LoadSink receives what a LoadScan finds.
type LoadSink interface {
	// AddRun adds a one-shot job or a retry.
	AddRun(atMS int64)
	// AddSeries adds a recurring job, and returns the cost of doing so in rows.
	AddSeries(LoadSeries) (cost int)
}

// LoadScan finds the runs of one tenant that fall due in [FromMS, ToMS) in one shard, except those that fall due during a pause.
// It works in bounded steps, each of which may read a newer snapshot.
//
// It reads the tenant's job rows, then its index of retries, then timers. A one-shot job counts only if it has its timer, because
// cancelling its execution does not change its job row.
type LoadScan struct {
	Tenant string
	// Queue is empty for all queues.
	Queue        string
	FromMS, ToMS int64

	// pass is the number of finished passes, and cursor is the next key of the current one.
	pass   int
	cursor []byte
	// timers holds the keys of the timers to look up. If there are more than maxLoadLookups, all timers are scanned instead.
	timers [][]byte
}

// loadStep is one step of a LoadScan.
type loadStep struct {
	*LoadScan
	r    rows.Reader
	sink LoadSink
	left int
	// pauses holds the pauses of the tenant and of rules. queuePauses caches those of queues.
	pauses      []settings.Pause
	queuePauses map[string]settings.Pause
	needsLabels bool
}

// Step continues the scan until it is done or has spent about budget rows. After a read error the scan must be discarded.
func (s *LoadScan) Step(r rows.Reader, sink LoadSink, budget int) (spent int, done bool) {
	step := &loadStep{LoadScan: s, r: r, sink: sink, left: budget, queuePauses: map[string]settings.Pause{}}
	step.pauses = append(step.pauses, settings.PauseOfTenant(settings.ReadTenant(r, s.Tenant)))
	for _, rule := range NewStops(r, s.Tenant).rules {
		if rule.Tenant == "" || rule.Tenant == s.Tenant {
			step.pauses, step.needsLabels = append(step.pauses, settings.PauseOfRule(rule)), step.needsLabels || len(rule.Labels) > 0
		}
	}
	passes := [...]func() bool{step.readJobs, step.readRetries, step.readTimers}
	for s.pass < len(passes) && passes[s.pass]() {
		s.pass++
	}
	return budget - step.left, s.pass == len(passes)
}

// scan visits the rows in [start, end) from the cursor on, and reports whether it reached the end.
func (s *loadStep) scan(start, end []byte, visit func(key, value []byte)) (done bool) {
	if s.cursor != nil {
		start, s.cursor = s.cursor, nil
	}
	s.r.Scan(start, end, func(key, value []byte) bool {
		if s.left <= 0 {
			s.cursor = bytes.Clone(key)
			return false
		}
		s.left -= 1 + len(value)/loadBytesPerUnit
		visit(key, value)
		return true
	})
	return s.cursor == nil
}

func (s *loadStep) readJobs() bool {
	prefix := keys.TenantPrefix(keys.KindJob, s.Tenant)
	return s.scan(prefix, keys.PrefixEnd(prefix), func(key, value []byte) {
		schedule, _ := rows.FieldBytes(value, rows.JobSchedule)
		at, _ := rows.FieldVarint(schedule, loadScheduleAt)
		if at != 0 && !s.covers(int64(at)) {
			return
		}
		if state, _ := rows.FieldVarint(value, loadJobState); at == 0 || state != uint64(storagev1.JobState_JOB_STATE_ACTIVE) {
			s.left -= loadDecodeCost
			j := &storagev1.Job{}
			rows.MustDecode(key, value, j.UnmarshalVT)
			// A head determines the future occurrences, unless their number is limited.
			if j.PhaseMs != 0 && series.RunsLeft(j) != math.MaxUint64 {
				s.left -= loadGetCost
				j = rows.WholeJob(s.r, key, j)
			}
			s.addJob(j)
		} else if !s.scansTimers() {
			if queue, _ := rows.FieldBytes(value, loadJobQueue); s.Queue == "" || s.Queue == string(queue) {
				s.timers = append(s.timers, keys.JobTimer(int64(at), keys.TimerOneShot, s.Tenant, string(key[len(prefix):len(key)-1])))
			}
		}
	})
}

// addJob adds a recurring job, or a paused one-shot job, which has no timer of its own.
func (s *loadStep) addJob(j *storagev1.Job) {
	isPaused := j.State == storagev1.JobState_JOB_STATE_PAUSED
	if j.Template == nil || !isPaused && j.State != storagev1.JobState_JOB_STATE_ACTIVE {
		return
	}
	own := settings.PauseOf(j.Pause, isPaused)
	from := max(s.countsFrom(j.Template.Queue, j.Labels), own.EndMS())
	switch {
	case from >= s.ToMS:
	case !series.IsOneShot(j):
		after := max(j.WatermarkMs, j.NextMs-1, from-j.Schedule.OffsetMs-1)
		s.left -= s.sink.AddSeries(LoadSeries{Schedule: j.Schedule, AfterMS: after, RunsLeft: series.RunsLeft(j)})
	case j.Schedule.GetAtMs() >= from:
		s.sink.AddRun(j.Schedule.GetAtMs())
	}
}

func (s *loadStep) readRetries() bool {
	if s.scansTimers() {
		return true
	}
	prefix := keys.TenantPrefix(keys.KindRetrying, s.Tenant)
	return s.scan(prefix, keys.PrefixEnd(prefix), func(key, value []byte) {
		if at := rows.RetryTime(key, value); s.covers(at) && !s.scansTimers() {
			id := keys.MustIdentity(key)
			s.timers = append(s.timers, keys.ExecutionTimer(at, keys.TimerRetry, &id))
		}
	})
}

func (s *loadStep) readTimers() bool {
	if s.scansTimers() {
		return s.scan(keys.TimerStart(s.FromMS), keys.TimerStart(s.ToMS), s.addTimer)
	}
	for ; len(s.timers) > 0 && s.left > 0; s.timers = s.timers[1:] {
		s.left -= loadGetCost
		if value, ok := s.r.Get(s.timers[0]); ok {
			s.addTimer(s.timers[0], value)
		}
	}
	return len(s.timers) == 0
}

func (s *loadStep) addTimer(key, value []byte) {
	t := keys.MustTimer(key)
	if t.ID.Tenant != s.Tenant || t.Kind != keys.TimerOneShot && !isRetryTimer(t.Kind, value) {
		return
	}
	queue := rows.QueueIn(key, value)
	var labels []*storagev1.KeyValue
	if s.needsLabels {
		s.left -= loadGetCost
		labels = rows.ReadJob(s.r, s.Tenant, t.ID.JobID).GetLabels()
	}
	if t.AtMS >= s.countsFrom(string(queue), labels) {
		s.sink.AddRun(t.AtMS)
	}
}

// isRetryTimer leaves out suspended executions, whose timers are mostly timeouts that never fire.
func isRetryTimer(kind keys.TimerKind, value []byte) bool {
	return kind == keys.TimerRetry && !rows.IsSuspendedRow(value)
}

func (s *LoadScan) covers(ms int64) bool { return s.FromMS <= ms && ms < s.ToMS }

func (s *LoadScan) scansTimers() bool { return len(s.timers) > maxLoadLookups }

// countsFrom returns the time from which the runs of a job with this queue and these labels count, or math.MaxInt64 if none do.
func (s *loadStep) countsFrom(queue string, labels []*storagev1.KeyValue) int64 {
	if s.Queue != "" && queue != s.Queue {
		return math.MaxInt64
	}
	ofQueue, known := s.queuePauses[queue]
	if !known {
		s.left -= loadGetCost
		ofQueue = settings.PauseOfQueue(settings.ReadQueue(s.r, queue))
		s.queuePauses[queue] = ofQueue
	}
	from := max(s.FromMS, ofQueue.EndMS())
	for i := range s.pauses {
		if p := &s.pauses[i]; filters.MatchesAll(p.Labels, labels) {
			from = max(from, p.EndMS())
		}
	}
	return from
}

// UpcomingFilter selects the upcoming runs of one tenant.
type UpcomingFilter struct {
	Tenant string
	// Queue is empty for all queues.
	Queue string
	// UntilMS is the latest due time, or 0 for no limit.
	UntilMS int64
}

// UpcomingRun is a one-shot job that has not fired, the next occurrence of a recurring
// job, or a pending retry.
type UpcomingRun struct {
	// Key sorts runs by time. It is unique among all shards, so it can serve as the
	// cursor of every shard.
	Key          []byte
	AtMS         int64
	JobID, Queue string
	// ExecutionID is empty for an occurrence of a recurring job.
	ExecutionID string
	Attempt     uint32
}

// ListUpcoming returns up to limit of a shard's upcoming runs in time order, from
// cursor on. It reads at most budget timers. next is the key of the first timer that
// it has not read, or nil if there is none.
func ListUpcoming(r rows.Reader, filter UpcomingFilter, cursor []byte, limit, budget int) (runs []UpcomingRun, next []byte) {
	start, end := keys.TimerStart(rows.ReadMeta(r).GetLowWaterMs()), []byte{keys.KindTimer + 1}
	if bytes.Compare(cursor, start) > 0 {
		start = cursor
	}
	if filter.UntilMS != 0 {
		end = keys.TimerStart(filter.UntilMS + 1)
	}
	if bytes.Compare(start, end) >= 0 || !mayHaveTimers(r, filter.Tenant) {
		return nil, nil
	}
	read, hidden := 0, hiddenRowsOf(r, budget)
	r.Scan(start, end, func(key, value []byte) bool {
		if hidden.maySkip() {
			run, ok := (&UpcomingFilter{Tenant: filter.Tenant}).runOf(key, value)
			if ok && hidden.skip(run.Queue) {
				return true
			}
		}
		if read++; len(runs) == limit || read > max(budget, 1) {
			next = bytes.Clone(key)
			return false
		}
		if run, ok := filter.runOf(key, value); ok {
			runs = append(runs, run)
		}
		return true
	})
	return runs, next
}

// mayHaveTimers reports whether a tenant has a job or a retrying execution in a shard.
func mayHaveTimers(r rows.Reader, tenant string) (found bool) {
	for _, kind := range [...]byte{keys.KindJob, keys.KindRetrying} {
		rows.ScanPrefix(r, keys.TenantPrefix(kind, tenant), func(_, _ []byte) bool {
			found = true
			return false
		})
		if found {
			break
		}
	}
	return found
}

// runOf decodes a timer. ok is false unless the timer starts a run that matches f.
func (f *UpcomingFilter) runOf(key, value []byte) (run UpcomingRun, ok bool) {
	t := keys.MustTimer(key)
	if t.ID.Tenant != f.Tenant || t.Kind != keys.TimerOneShot && t.Kind != keys.TimerRecurring && !isRetryTimer(t.Kind, value) {
		return UpcomingRun{}, false
	}
	ref := rows.MustTimerRef(key, value)
	if f.Queue != "" && ref.Queue != f.Queue {
		return UpcomingRun{}, false
	}
	run = UpcomingRun{Key: bytes.Clone(key), AtMS: t.AtMS, JobID: t.ID.JobID, Queue: ref.Queue, Attempt: 1}
	if t.Kind != keys.TimerRecurring {
		e := rows.DecodeNamed(key, value, &t.ID)
		run.ExecutionID, run.Attempt = keys.ExecutionID(e), e.Attempt+1
	}
	return run, true
}
