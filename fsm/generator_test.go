package fsm

import (
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// commandDraws lists the ways to draw a command, with their relative frequency and the level that they need. Commands that take
// several entries to set up are issued by [recorder.history].
var commandDraws = []struct {
	weight int
	level  uint32
	draw   func(*recorder) *storagev1.Command
}{
	{12, 1, (*recorder).createJobs},
	{18, 1, (*recorder).advance},
	{8, 1, (*recorder).claim},
	{12, 1, (*recorder).complete},
	{2, 1, (*recorder).lateReport},
	{4, 1, (*recorder).heartbeat},
	{10, 1, (*recorder).update},
	{5, 1, (*recorder).put},
	{7, 1, (*recorder).remove},
	{5, 1, (*recorder).trigger},
	{5, 1, (*recorder).expand},
	{4, 1, (*recorder).backfill},
	{6, 1, (*recorder).settings},
	{12, 1, (*recorder).step},
	{4, 1, (*recorder).housekeep},
	{3, 1, (*recorder).permits},
	{3, 1, (*recorder).maintenance},
	{8, JobFeaturesLevel, (*recorder).keyedCreate},
	{3, JobFeaturesLevel, (*recorder).retryNow},
	{1, JobFeaturesLevel, (*recorder).filterTask},
	{5, JobFeaturesLevel, (*recorder).updateFeatures},
	{1, AuditLevel, (*recorder).audit},
}

// anyCommand draws a command that a node could propose at the shard's level.
func (r *recorder) anyCommand() *storagev1.Command {
	r.n++
	var draw func(*recorder) *storagev1.Command
	total := 0
	for _, d := range commandDraws {
		if d.level > r.m.Meta().Level {
			continue
		}
		if total += d.weight; r.rng.IntN(total) < d.weight {
			draw = d.draw
		}
	}
	cmd := draw(r)
	(&counter{}).withQuotas(&storagev1.Entry{Commands: []*storagev1.Command{cmd}})
	if r.oneIn(4) {
		r.addOptions(cmd)
	}
	if r.m.Meta().Level >= JobFeaturesLevel {
		r.addJobFeatures(cmd)
	}
	return cmd
}

// play appends about n entries of random commands, with an occasional stall or change of leader.
func (r *recorder) play(n int) {
	for end := len(r.log) + n; len(r.log) < end; {
		cmds := make([]*storagev1.Command, 1+r.rng.IntN(3))
		for i := range cmds {
			cmds[i] = r.anyCommand()
		}
		r.now += r.rng.Int64N(pick[int64](r, 2000, 10_000, 20_000))
		if r.oneIn(50) {
			r.resumedMS = r.now
		}
		if r.entry(cmds...); r.oneIn(50) {
			r.entry(r.leader())
		}
	}
}

func (r *recorder) oneIn(n int) bool { return r.rng.IntN(n) == 0 }

func pick[T any](r *recorder, choices ...T) T { return choices[r.rng.IntN(len(choices))] }

func raiseTo(level uint32) *storagev1.Command {
	return &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: level}}
}
