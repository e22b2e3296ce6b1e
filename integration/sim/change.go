package sim

import (
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// counted wraps next so that it increments the counter kind if the command was accepted.
func counted(c *cluster, kind Kind, next func(result.Result)) func(result.Result) {
	return func(r result.Result) {
		if r.Refusal == nil {
			c.count(kind)
		}
		next(r)
	}
}

// put returns a builder for a command that creates or replaces a job with a random definition.
func (w *crew) put(j job) func(*node) *storagev1.Command {
	key, hash := w.key()
	want := w.definition(j)
	want.Hash = hash
	knows := w.c.rng.IntN(2) == 0
	return func(n *node) *storagev1.Command {
		want := want.CloneVT()
		if knows {
			want.Horizon, want.HorizonFromMs = w.horizon(n, want.Schedule)
		}
		return &storagev1.Command{PutJob: &storagev1.PutJob{Job: want, IdempotencyKey: key, Hash: hash}}
	}
}

// backfill returns a builder for a command that backfills a job's occurrences of the last few seconds.
func (w *crew) backfill(j job) func(*node) *storagev1.Command {
	c := w.c
	id, hash := w.key()
	b := &storagev1.StartBackfill{
		Tenant: j.tenant, JobId: j.id, Id: id, Hash: hash, FromMs: c.trueMS() - c.between(2000, 8000), ToMs: c.trueMS() - 1500,
		Max: 100, InTurn: c.rng.IntN(2) == 0,
	}
	w.lastBackfill = b
	return func(n *node) *storagev1.Command {
		b := b.CloneVT()
		if v, ok := query.GetJob(n.rows(c.home(j)), j.tenant, j.id); ok {
			b.ExpectedVersion = v.Job.Version
		}
		return &storagev1.Command{StartBackfill: b}
	}
}

// updateOthers returns a builder for an update of random fields other than the schedule and the pause state.
func (w *crew) updateOthers(j job) func(*node) *storagev1.Command {
	c := w.c
	key, hash := w.key()
	as := w.definition(j)
	u := &storagev1.UpdateJob{
		Tenant: j.tenant, JobId: j.id, IdempotencyKey: key, Hash: hash, Template: as.Template, CatchUp: as.CatchUp,
		CatchUpWindowMs: c.between(0, 5000), CatchUpPerMinute: uint32(c.rng.IntN(600)), Labels: as.Labels,
	}
	for _, field := range [...]string{
		"catch_up", "catch_up_window", "catch_up_per_minute", "labels", "queue", "priority", "payload", "retry",
	} {
		if c.rng.IntN(4) == 0 {
			u.Fields = append(u.Fields, field)
		}
	}
	if u.Template.AttemptTimeoutMs != 0 {
		u.Fields = append(u.Fields, "attempt_timeout")
	}
	if u.Template.AtMostOnce {
		u.Fields = append(u.Fields, "at_most_once")
	}
	if len(u.Fields) == 0 {
		u.Fields = []string{"priority"}
	}
	return func(*node) *storagev1.Command { return &storagev1.Command{UpdateJob: u.CloneVT()} }
}
