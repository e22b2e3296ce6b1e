package fsm

import (
	"bytes"
	"math"

	"google.golang.org/protobuf/encoding/protowire"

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
	r    Reader
	sink LoadSink
	left int
	// pauses holds the pauses of the tenant and of rules. queuePauses caches those of queues.
	pauses      []pause
	queuePauses map[string]pause
	needsLabels bool
}

// Step continues the scan until it is done or has spent about budget rows. After a read error the scan must be discarded.
func (s *LoadScan) Step(r Reader, sink LoadSink, budget int) (spent int, done bool) {
	step := &loadStep{LoadScan: s, r: r, sink: sink, left: budget, queuePauses: map[string]pause{}}
	step.pauses = append(step.pauses, pauseOfTenant(ReadTenant(r, s.Tenant)))
	for _, rule := range NewStops(r, s.Tenant).rules {
		if rule.Tenant == "" || rule.Tenant == s.Tenant {
			step.pauses, step.needsLabels = append(step.pauses, pauseOfRule(rule)), step.needsLabels || len(rule.Labels) > 0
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
	prefix := tenantPrefix(KindJob, s.Tenant)
	return s.scan(prefix, PrefixEnd(prefix), func(key, value []byte) {
		schedule, _ := fieldBytes(value, jobSchedule)
		at, _ := fieldVarint(schedule, loadScheduleAt)
		if at != 0 && !s.covers(int64(at)) {
			return
		}
		if state, _ := fieldVarint(value, loadJobState); at == 0 || state != uint64(storagev1.JobState_JOB_STATE_ACTIVE) {
			s.left -= loadDecodeCost
			j := &storagev1.Job{}
			mustDecode(key, value, j.UnmarshalVT)
			s.addJob(j)
		} else if !s.scansTimers() {
			if queue, _ := fieldBytes(value, loadJobQueue); s.Queue == "" || s.Queue == string(queue) {
				s.timers = append(s.timers, timerJobKey(int64(at), TimerOneShot, s.Tenant, string(key[len(prefix):len(key)-1])))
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
	own := pauseOf(j.Pause, isPaused)
	from := max(s.countsFrom(j.Template.Queue, j.Labels), own.endMS())
	switch {
	case from >= s.ToMS:
	case !isOneShot(j):
		after := max(j.WatermarkMs, j.NextMs-1, from-j.Schedule.OffsetMs-1)
		s.left -= s.sink.AddSeries(LoadSeries{Schedule: j.Schedule, AfterMS: after, RunsLeft: runsLeft(j)})
	case j.Schedule.GetAtMs() >= from:
		s.sink.AddRun(j.Schedule.GetAtMs())
	}
}

func (s *loadStep) readRetries() bool {
	if s.scansTimers() {
		return true
	}
	prefix := tenantPrefix(KindRetrying, s.Tenant)
	return s.scan(prefix, PrefixEnd(prefix), func(key, value []byte) {
		if at := retryTime(key, value); s.covers(at) && !s.scansTimers() {
			id := mustIdent(key)
			s.timers = append(s.timers, timerIdentKey(at, TimerRetry, &id))
		}
	})
}

func (s *loadStep) readTimers() bool {
	if s.scansTimers() {
		return s.scan(timerStart(s.FromMS), timerStart(s.ToMS), s.addTimer)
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
	t := mustTimer(key)
	if t.id.Tenant != s.Tenant || t.kind != TimerOneShot && t.kind != TimerRetry {
		return
	}
	queue := queueInRow(key, value)
	var labels []*storagev1.KeyValue
	if s.needsLabels {
		s.left -= loadGetCost
		labels = ReadJob(s.r, s.Tenant, t.id.JobID).GetLabels()
	}
	if t.atMS >= s.countsFrom(string(queue), labels) {
		s.sink.AddRun(t.atMS)
	}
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
		ofQueue = pauseOfQueue(ReadQueue(s.r, queue))
		s.queuePauses[queue] = ofQueue
	}
	from := max(s.FromMS, ofQueue.endMS())
	for i := range s.pauses {
		if p := &s.pauses[i]; matchesAll(p.labels, labels) {
			from = max(from, p.endMS())
		}
	}
	return from
}

// endMS returns when a pause ends: 0 if it is not in effect, and math.MaxInt64 if it lasts until it is resumed.
func (p *pause) endMS() int64 {
	switch {
	case !p.holds:
		return 0
	case p.untilMS == 0:
		return math.MaxInt64
	}
	return p.untilMS
}
