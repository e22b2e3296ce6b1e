package sim

import (
	"math"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// releaseQuarantine begins the release of all shards, in a random mode.
func (w *crew) releaseQuarantine() {
	c := w.c
	release := &storagev1.ReleaseQuarantine{UntilMs: c.trueMS() - clockLimit/millisecond, Mode: oneOf(c,
		storagev1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS, storagev1.ReleaseMode_RELEASE_MODE_SKIP, storagev1.ReleaseMode_RELEASE_MODE_RUN)}
	c.logf("the operator releases the quarantine: %v", release)
	for _, shard := range c.shardIDs() {
		w.send(shard, &storagev1.Command{ReleaseQuarantine: release}, ignore)
	}
}

// stepRelease advances the shard's release from quarantine by a few rows, if it has begun.
func (l *leadership) stepRelease() {
	c, r := l.n.c, l.n.rows(l.shard)
	q := rows.ReadMeta(r).GetQuarantine()
	if l.stepping || q.GetMode() == storagev1.ReleaseMode_RELEASE_MODE_UNSPECIFIED {
		return
	}
	step := &storagev1.ReleaseQuarantine{Mode: q.Mode, UntilMs: q.UntilMs, Limit: uint32(c.between(1, 8))}
	for _, span := range quarantine.NextCronRanges(r, q) {
		first, last, count, _, err := schedule.Pass(span.Cron, span.FromMS, span.ToMS, math.MaxInt32)
		if err != nil {
			c.fail("shard %d: %w", l.shard, err)
		}
		step.CronCounts = append(step.CronCounts,
			&storagev1.CronCount{Tenant: span.Tenant, JobId: span.JobID, FirstMs: first, LastMs: last, Count: count})
	}
	l.stepping = true
	l.propose(&storagev1.Command{ReleaseQuarantine: step}, func(result.Result, error) { l.stepping = false })
}

// idleRows is the dispatcher's view of a shard in quarantine, as in package node: its scans find nothing.
type idleRows struct{ dispatch.Rows }

func (idleRows) Scan(_, _ []byte, _ func(key, value []byte) bool) {}

// quarantine checks Q1 for an accepted command: a shard in quarantine creates and leases nothing.
func (in *entry) quarantine(cmd *storagev1.Command, r result.Result) {
	if !in.s.quarantined || in.release != nil {
		return
	}
	if len(r.Leases) > 0 || cmd.CreateJobs != nil || cmd.PutJob != nil || cmd.TriggerJob != nil {
		in.c.fail("Q1: shard %d is in quarantine and accepted {%v}", in.shard, cmd)
	}
	if !r.More {
		in.release = cmd.ReleaseQuarantine
	}
}

// noteRetries records when the retrying executions in a backup of the shard are due.
func (s *shardModel) noteRetries(rows rows.Reader) {
	filter := &storagev1.Selection{States: []storagev1.ExecutionState{storagev1.ExecutionState_EXECUTION_STATE_RETRYING}}
	retrying, _ := query.ListExecutions(rows, filter, nil, math.MaxInt32, math.MaxInt32)
	for _, e := range retrying {
		x := s.executions[keys.IdentityOf(e)]
		x.retryMS, x.awaitedChildren = e.ReadyMs, e.Suspension.GetChildren() > 0
	}
}

// noteQueued records the queued occurrences in a backup of the shard.
func (s *shardModel) noteQueued(c *cluster, rows rows.Reader) {
	for _, x := range s.series {
		x.readQueued(c, rows)
	}
}

// released checks Q2 after the entry that ends a quarantine: no lease of the old cluster is left. Unless the mode is to run them,
// neither is any execution or occurrence that the old cluster may have run. Retries that are due later remain.
func (in *entry) released(rows rows.Reader) {
	in.s.quarantined = false
	if len(in.s.leases) > 0 {
		in.c.fail("Q2: shard %d was released with %d leases", in.shard, len(in.s.leases))
	}
	if in.release.Mode == storagev1.ReleaseMode_RELEASE_MODE_RUN {
		return
	}
	// Later commands in the same entry may have added work.
	isOld := func(jobID string) bool { return in.s.jobs[jobID].changed < in.number }
	for id, x := range in.s.executions {
		switch isLater := x.retryMS > in.release.UntilMs; {
		case x.awaitedChildren:
		case isLater && (x.ended == storagev1.EventType_EVENT_TYPE_DEAD || x.ended == storagev1.EventType_EVENT_TYPE_SKIPPED):
			in.c.fail("Q2: shard %d: the release ended %s, which was not due", in.shard, id)
		case !isLater && x.ended == 0 && x.createdIn < in.number && isOld(id.JobID):
			in.c.fail("Q2: shard %d was released with %s unfinished", in.shard, id)
		}
	}
	waiting, _ := query.ListExecutions(rows, &storagev1.Selection{States: []storagev1.ExecutionState{storagev1.ExecutionState_EXECUTION_STATE_WAITING}}, nil, bound.MaxBatch, math.MaxInt32)
	for _, e := range waiting {
		if e.NominalMs <= in.release.UntilMs && isOld(e.JobId) {
			in.c.fail("Q2: shard %d was released with %s due", in.shard, keys.ExecutionID(e))
		}
	}
	for id, s := range in.s.series {
		if at, ok := s.next(in.c); ok && at+s.schedule.GetOffsetMs() <= in.release.UntilMs && isOld(id) {
			in.c.fail("Q2: shard %d was released without a verdict on %d of %s", in.shard, at, id)
		}
	}
}
