package fsm

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func (r *recorder) createJobs() *storagev1.Command {
	return &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{r.create(), r.create()}}}
}

func (r *recorder) keyedCreate() *storagev1.Command {
	c, key := r.create(), fmt.Sprint("k", r.rng.IntN(3))
	keyed := &storagev1.CreateJob{
		Tenant: c.Tenant, Hash: []byte{byte(r.rng.IntN(2))}, Labels: c.Labels, Template: c.Template, CatchUp: c.CatchUp,
		Schedule: &storagev1.Schedule{DelayMs: 1 + r.rng.Int64N(30_000)}, IdempotencyKey: fmt.Sprint("i", r.rng.IntN(50)),
	}
	if r.rng.IntN(2) == 0 {
		keyed.UniqueKey, keyed.JobId = key, "{u"+key+"}"+c.Template.Queue+"-"
	} else {
		keyed.DebounceKey, keyed.JobId = key, "{d"+key+"}"+c.Template.Queue+"-"
		if r.m.Meta().Level >= bound.KeyOptionsLevel {
			keyed.SupersedeRetries, keyed.DebounceMaxWaitMs = r.n%2 == 0, int64(r.n%3)*10_000
		}
	}
	return &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{keyed}}}
}

func (r *recorder) create() *storagev1.CreateJob {
	c := &storagev1.CreateJob{
		Tenant: r.tenant(), JobId: r.job(), Hash: rows.EncodeU64(uint64(r.n)), CatchUp: storagev1.CatchUp(r.rng.IntN(4)),
		Labels: []*storagev1.KeyValue{{Key: "k", Value: fmt.Sprint("v", r.rng.IntN(2))}}, Paused: r.rng.IntN(9) == 0,
		Template: &storagev1.Template{
			Queue: fmt.Sprint("q", r.rng.IntN(3)), Priority: uint32(r.rng.IntN(10)), FairnessKey: []string{"", "f"}[r.rng.IntN(2)],
			Payload: make([]byte, []int{10, 100, 2000}[r.rng.IntN(3)]), RetentionMs: []int64{0, bound.HourMS, 40 * bound.DayMS}[r.rng.IntN(3)],
			StartDeadlineMs: []int64{0, 30_000}[r.rng.IntN(2)],
			Retry:           &storagev1.RetryPolicy{MaxAttempts: uint32(r.rng.IntN(4)), MaxLost: uint32(r.rng.IntN(3)), FirstDelayMs: 2000, FactorThousandths: 1500, JitterThousandths: 300},
		},
	}
	c.Template.AtMostOnce = r.hasJournals && r.m.Meta().Level >= joboption.AtMostOnce.Level && c.Template.Priority == 4
	if r.hasJournals && r.m.Meta().Level >= joboption.CleanupTimeout.Level {
		c.Template.CleanupTimeoutMs = pick[int64](r, 0, 30_000, bound.HourMS)
	}
	switch r.rng.IntN(5) {
	case 0:
		c.Schedule = &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 10_000 * (1 + r.rng.Int64N(5)), MaxRuns: uint64(r.rng.IntN(20))}}
		r.recurring(c)
	case 1:
		c.Schedule = r.cron()
		if r.rng.IntN(4) > 0 {
			c.HorizonFromMs = r.now - bound.MinuteMS
			c.Horizon = r.horizon(c.Schedule.Cron, c.HorizonFromMs)
		}
		r.recurring(c)
	default:
		c.Schedule = &storagev1.Schedule{DelayMs: r.rng.Int64N(60_000)}
	}
	return c
}

// recurring draws what only recurring jobs have.
func (r *recorder) recurring(c *storagev1.CreateJob) {
	c.Overlap = storagev1.Overlap(r.rng.IntN(6))
	c.CatchUpPerMinute = []uint32{0, 1, 60, 600}[r.rng.IntN(4)]
	c.PauseAfterFailures = uint32(r.rng.IntN(3))
	c.CatchUpWindowMs = []int64{0, 5 * bound.MinuteMS}[r.rng.IntN(2)]
	if c.Schedule.SpreadMs = []int64{0, 0, 30_000}[r.rng.IntN(3)]; c.Schedule.SpreadMs > 0 {
		c.Schedule.OffsetMs = r.rng.Int64N(c.Schedule.SpreadMs)
	}
}

// cron draws a calendar schedule: a grid, whose step stands where its lines do.
func (r *recorder) cron() *storagev1.Schedule {
	step := 10_000 * (1 + r.rng.Int64N(5))
	return &storagev1.Schedule{Cron: &storagev1.Cron{Lines: []string{fmt.Sprint(step)}, MaxRuns: uint64(r.rng.IntN(20))}}
}

// horizon is what an evaluator would say of such a schedule; every seventh instant of it is excluded.
func (r *recorder) horizon(c *storagev1.Cron, fromMS int64) *storagev1.Horizon {
	step, err := strconv.ParseInt(c.Lines[0], 10, 64)
	if err != nil {
		panic(err)
	}
	h := &storagev1.Horizon{ToMs: fromMS, ZoneVersion: []string{"2025c", "2026a"}[r.rng.IntN(2)]}
	for n := 1 + r.rng.IntN(12); len(h.NextMs) < n; {
		h.ToMs += step - series.FloorMod(h.ToMs-epochMS, step)
		if (h.ToMs-epochMS)/step%7 == 0 {
			h.Skipped = append(h.Skipped, &storagev1.RangeVerdict{FromMs: h.ToMs, ToMs: h.ToMs, Count: 1, Why: series.WhySkippedExcluded})
			continue
		}
		h.NextMs = append(h.NextMs, h.ToMs)
	}
	return h
}

// expand answers jobs that wait for their horizon, and others, as an evaluator would: sometimes too late, sometimes anew.
func (r *recorder) expand() *storagev1.Command {
	x := &storagev1.Expand{}
	r.s.Scan([]byte{keys.KindJob}, []byte{keys.KindJob + 1}, func(key, value []byte) bool {
		tenant, jobID, _ := keys.ParseJob(key, keys.KindJob)
		j := &storagev1.Job{}
		rows.MustDecode(key, value, j.UnmarshalVT)
		if j.Schedule.GetCron() == nil || r.rng.IntN(2) == 0 && j.NextMs != 0 {
			return true
		}
		c := &storagev1.ExpandJob{
			Tenant: tenant, JobId: jobID, Incarnation: j.Incarnation, Version: j.Version - r.rng.Uint64N(10)/9, FromMs: j.Horizon.GetToMs(),
			PhaseMs: j.PhaseMs * int64(len(x.Items)%3), // missing, right or wrong
		}
		if j.NextMs == 0 || r.rng.IntN(3) == 0 {
			c.FromMs = j.WatermarkMs
		}
		c.Horizon = r.horizon(j.Schedule.Cron, c.FromMs)
		if next := c.Horizon.NextMs; len(next) > 1 && c.FromMs == j.WatermarkMs && r.rng.IntN(2) == 0 {
			// Refused unless they were missed and the rule allows it.
			pass := 1 + r.rng.IntN(len(next)-1)
			c.PassedFromMs, c.PassedToMs, c.PassedCount = next[0], next[pass-1], uint64(pass)
			c.Horizon.NextMs = next[pass:]
			c.Horizon.Skipped = slices.DeleteFunc(c.Horizon.Skipped, func(v *storagev1.RangeVerdict) bool { return v.ToMs <= c.PassedToMs })
		}
		if end := j.Schedule.Cron.EndMs; end == 0 || c.FromMs < end { // an evaluator finds nothing after the end
			x.Items = append(x.Items, c)
		}
		return len(x.Items) < 8
	})
	return &storagev1.Command{Expand: x}
}

func (r *recorder) update() *storagev1.Command {
	u := &storagev1.UpdateJob{
		Tenant: r.tenant(), JobId: r.job(), IdempotencyKey: []string{"", fmt.Sprint("k", r.rng.IntN(9))}[r.rng.IntN(2)], Hash: []byte{byte(r.rng.IntN(3))},
	}
	switch r.rng.IntN(11) {
	case 7, 8:
		r.otherFields(u)
	case 9:
		u.Fields, u.State = []string{"state", "pause"}, storagev1.JobState_JOB_STATE_ACTIVE
		u.Pause = &storagev1.Pause{Resume: storagev1.CatchUp(r.rng.IntN(4))}
	case 10:
		u.Fields, u.PauseReason = []string{"pause", "pause_reason"}, "longer"
		u.Pause = &storagev1.Pause{UntilMs: r.now + r.rng.Int64N(bound.HourMS), Resume: storagev1.CatchUp(r.rng.IntN(4))}
	case 4:
		u.Fields, u.Overlap = []string{"overlap"}, storagev1.Overlap(r.rng.IntN(6))
	case 5:
		u.Fields, u.Schedule = []string{"schedule"}, r.cron()
		u.HorizonFromMs = r.now - bound.MinuteMS
		u.Horizon = r.horizon(u.Schedule.Cron, u.HorizonFromMs)
	case 0:
		u.Fields, u.State = []string{"state", "pause"}, storagev1.JobState_JOB_STATE_PAUSED
		if r.rng.IntN(2) == 0 {
			u.Pause = &storagev1.Pause{UntilMs: r.now + r.rng.Int64N(bound.HourMS), Resume: storagev1.CatchUp(r.rng.IntN(4))}
		}
	case 6:
		u.Fields, u.Labels = []string{"labels"}, []*storagev1.KeyValue{{Key: "k", Value: "v0"}}
	case 1:
		u.Fields, u.State = []string{"state"}, storagev1.JobState_JOB_STATE_ACTIVE
	case 2:
		u.Fields, u.Template = []string{"payload", "priority"}, &storagev1.Template{Payload: make([]byte, 1500), Priority: 1}
	default:
		u.Fields, u.Schedule = []string{"schedule"}, &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 15_000}}
	}
	return &storagev1.Command{UpdateJob: u}
}

// updateFeatures moves a job to another queue with a new attempt timeout, or changes its strict overlap.
func (r *recorder) updateFeatures() *storagev1.Command {
	u := &storagev1.UpdateJob{Tenant: r.tenant(), JobId: r.job()}
	if r.oneIn(2) {
		u.Fields, u.StrictOverlap = []string{"strict_overlap"}, !r.oneIn(3)
	} else {
		u.Fields = []string{"queue", "attempt_timeout"}
		r.otherFields(u)
	}
	return &storagev1.Command{UpdateJob: u}
}

// otherFields draws some of the fields that neither move a schedule nor pause.
func (r *recorder) otherFields(u *storagev1.UpdateJob) {
	c := r.create()
	r.recurring(c)
	u.Template, u.CatchUp, u.CatchUpWindowMs, u.CatchUpPerMinute = c.Template, c.CatchUp, c.CatchUpWindowMs, c.CatchUpPerMinute
	u.Overlap, u.PauseAfterFailures, u.Labels = c.Overlap, c.PauseAfterFailures, c.Labels
	for _, field := range [...]string{
		"catch_up", "catch_up_window", "catch_up_per_minute", "overlap", "pause_after_failures", "labels", "queue", "priority",
		"fairness_key", "payload", "headers", "retry", "lease", "start_deadline", "retention",
	} {
		if r.rng.IntN(5) == 0 {
			u.Fields = append(u.Fields, field)
		}
	}
}

// put draws a definition: one of its own, or what the job is with something changed, or nothing.
func (r *recorder) put() *storagev1.Command {
	c := r.create()
	c.KeyHash, c.Paused = 0, false
	if v, ok := query.GetJob(r.s, c.Tenant, c.JobId); ok && v.Job.Template != nil && r.rng.IntN(3) > 0 {
		j := v.Job.CloneVT()
		c.Schedule, c.Labels, c.CatchUp, c.CatchUpWindowMs = j.Schedule, j.Labels, j.CatchUp, j.CatchUpWindowMs
		c.CatchUpPerMinute, c.PauseAfterFailures, c.Template = j.CatchUpPerMinute, j.PauseAfterFailures, j.Template
		c.Template.Payload, c.Template.BlobVersion, c.Template.BlobSize = v.Payload, 0, 0
		if every := c.Schedule.GetEvery(); every != nil && r.rng.IntN(3) == 0 {
			every.MaxRuns = uint64(r.rng.IntN(20))
		}
	}
	if cron := c.Schedule.GetCron(); cron != nil {
		c.HorizonFromMs = r.now - bound.MinuteMS
		c.Horizon = r.horizon(cron, c.HorizonFromMs)
	}
	return &storagev1.Command{PutJob: &storagev1.PutJob{
		Job: c, IdempotencyKey: []string{"", fmt.Sprint("p", r.rng.IntN(9))}[r.rng.IntN(2)], Hash: c.Hash, MustNotExist: r.rng.IntN(9) == 0,
	}}
}

func (r *recorder) trigger() *storagev1.Command {
	return &storagev1.Command{TriggerJob: &storagev1.TriggerJob{
		Tenant: r.tenant(), JobId: r.job(), Discriminator: fmt.Sprint("d", r.rng.IntN(5)), Hash: []byte{byte(r.rng.IntN(2))},
	}}
}
