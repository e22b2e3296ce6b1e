package fsm

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// permits requests or delivers permits for a queue or tenant that has limits.
func (r *recorder) permits() *storagev1.Command {
	type limitName struct {
		of   storagev1.LimitOf
		name string
	}
	names := []limitName{{ofQueueLimit, "q0"}, {ofQueueLimit, "q1"}, {ofQueueLimit, "q2"}, {storagev1.LimitOf_LIMIT_OF_TENANT, r.tenant()}}
	if names = slices.DeleteFunc(names, func(n limitName) bool { return r.m.settings.Limits(n.of, n.name) == nil }); len(names) == 0 {
		return r.settings()
	}
	n := pick(r, names...)
	limits := r.m.settings.Limits(n.of, n.name)
	if r.oneIn(2) {
		return &storagev1.Command{SetPermits: &storagev1.SetPermits{Items: []*storagev1.PermitItem{{
			Of: n.of, Name: n.name, Era: limits.Era, Version: uint64(r.n), Concurrency: limits.Concurrency,
			Parts: permits.RateParts(limits.Rate), NextMs: r.now + 100,
		}}}}
	}
	ask := &storagev1.AskItem{Of: n.of, Name: n.name, Era: limits.Era, Shards: []uint32{1, 2, 3}}
	if r.m.Meta().Level >= bound.SplitLevel && r.n%4 == 0 {
		ask.Shards, ask.MapVersion = []uint32{1, 2, 4, 5}, 2 // shard 3 has been split
	}
	for _, shard := range ask.Shards[r.rng.IntN(3):] {
		ask.Wants = append(ask.Wants, &storagev1.Want{
			Shard: shard, Concurrency: r.rng.Uint32N(6), Parts: !r.oneIn(4), OldestMs: r.now - r.rng.Int64N(5000),
			PassedOver: r.oneIn(4), OwedConcurrency: r.oneIn(4), OwedParts: r.oneIn(4),
		})
	}
	for _, g := range permits.ReadGrants(r.s, n.of, n.name).Shards {
		ask.Taken = append(ask.Taken, &storagev1.PermitsTaken{
			Shard: g.Shard, Version: g.Version, Concurrency: g.Concurrency, Parts: g.Parts, NextMs: r.now,
		})
	}
	return &storagev1.Command{AskPermits: &storagev1.AskPermits{Items: []*storagev1.AskItem{ask}}}
}

// maintenance draws a command of a leader's background loops. A count of usage is proposed by a later call than the one that
// made it, because a leader counts in a snapshot while the shard continues.
func (r *recorder) maintenance() *storagev1.Command {
	if count := r.usage; count != nil {
		r.usage = nil
		return &storagev1.Command{CountUsage: count}
	}
	r.usage = permits.UsageBefore(r.s, func() bool { return true })
	if r.oneIn(3) {
		return &storagev1.Command{Verify: &storagev1.Verify{Id: fmt.Sprint("v", r.n)}}
	}
	// No horizon of the generator is older than this version.
	return &storagev1.Command{SetZoneVersion: &storagev1.SetZoneVersion{Version: "2025c", Done: r.m.Meta().ZoneTarget != ""}}
}

// audit stores a record, or another version of a recent one.
func (r *recorder) audit() *storagev1.Command {
	return &storagev1.Command{PutAudit: &storagev1.PutAudit{Records: []*storagev1.AuditRecord{{
		Id: bytes.Repeat([]byte{pick[byte](r, 1, 2)}, bound.AuditIDBytes), AtMs: r.now / bound.DayMS * bound.DayMS,
		Actor: "ann", Address: "192.0.2.1",
		Category: 1, Action: "DeleteJob", Target: r.job(), Detail: "detail", Outcome: pick(r, "", "ok", "not_found"), RequestId: "r",
		Node: "n1", Count: r.rng.Uint64N(5),
	}}}}
}

// split begins a split, or sometimes cancels the one that is running.
func (r *recorder) split() *storagev1.Command {
	if running := r.m.Meta().Split; running != nil && r.oneIn(3) {
		return cancelSplit(running)
	}
	return beginSplit(r.nextSplit())
}

func (r *recorder) nextSplit() *storagev1.Split {
	return splitInto(r.m.tx.Shard, max(r.m.tx.Shard, r.m.Meta().CancelledHeir)+2, 1+r.rng.Uint32N(keys.Slots-1))
}

// releaseStep returns the next step of a release from quarantine. Cron schedules fire every minute beyond their horizons.
func (r *recorder) releaseStep(mode storagev1.ReleaseMode, untilMS int64, limit uint32) *storagev1.Command {
	cmd := releaseCommand(mode, untilMS, limit)
	for _, span := range quarantine.NextCronRanges(r.s, r.m.Meta().Quarantine) {
		n := &storagev1.CronCount{Tenant: span.Tenant, JobId: span.JobID}
		if first, last := (span.FromMS/bound.MinuteMS+1)*bound.MinuteMS, span.ToMS/bound.MinuteMS*bound.MinuteMS; first <= last {
			n.FirstMs, n.LastMs, n.Count = first, last, uint64((last-first)/bound.MinuteMS+1)
		}
		cmd.ReleaseQuarantine.CronCounts = append(cmd.ReleaseQuarantine.CronCounts, n)
	}
	return cmd
}

func (r *recorder) settings() *storagev1.Command {
	pause := &storagev1.Pause{By: "somebody", Resume: storagev1.CatchUp(r.rng.IntN(4))}
	if r.rng.IntN(2) == 0 {
		pause.UntilMs = r.now + r.rng.Int64N(60_000)
	}
	isPaused := r.rng.IntN(3) == 0
	switch r.rng.IntN(4) {
	case 0:
		return &storagev1.Command{PutTenant: &storagev1.TenantSettings{
			Name: r.tenant(), Version: uint64(r.n), Paused: isPaused, Pause: pause, Quota: &storagev1.Quota{MaxPendingJobs: r.rng.Uint64N(4)},
		}}
	case 1:
		return &storagev1.Command{PutPauseRule: &storagev1.PauseRule{
			Id: fmt.Sprint("rule", r.rng.IntN(2)), Version: uint64(r.n), Tenant: []string{"", "t"}[r.rng.IntN(2)], Pause: pause,
			Deleted: !isPaused, Labels: []*storagev1.LabelSelector{{Key: "k", Value: "v0"}, {Key: "k", AnyValue: true}},
		}}
	default:
		return &storagev1.Command{PutQueue: &storagev1.QueueSettings{
			Name: fmt.Sprint("q", r.rng.IntN(3)), Version: uint64(r.n), Paused: isPaused, DeadRetentionMs: bound.HourMS, Pause: pause,
		}}
	}
}

func (r *recorder) housekeep() *storagev1.Command {
	if r.rng.IntN(10) == 0 {
		r.now += r.rng.Int64N(2 * bound.DayMS)
	}
	return &storagev1.Command{Housekeep: &storagev1.Housekeep{Limit: 50, EventsMaxAgeMs: bound.DayMS}}
}
