package fsm

import (
	"fmt"
	"math/rand/v2"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// recorder makes a log by driving a machine with random commands that follow from its state.
type recorder struct {
	rng   *rand.Rand
	s     *memState
	m     *Machine
	now   int64
	term  uint64
	n     int
	log   []*storagev1.Entry
	lease map[uint64]string
	// edits are the changes that a restore or damage made to the rows, by the position in log of the entry that follows them.
	edits map[int][]rowEdit
	// resumedMS is the time of the leader's last stall.
	resumedMS int64
	// usage is a count that has not been proposed yet.
	usage *storagev1.CountUsage
	// hasJournals adds durable steps to the traffic.
	hasJournals bool
}

// newRecorder returns an empty shard that has a leader and is at a level.
func newRecorder(seed uint64, level uint32) *recorder {
	s := newMemState()
	r := &recorder{rng: rand.New(rand.NewPCG(seed, 1)), s: s, m: Open(1, s), now: epochMS, lease: map[uint64]string{}}
	r.entry(r.leader(), raiseTo(level))
	return r
}

// recordLog returns a shard at MaxLevel after about n random entries.
func recordLog(seed uint64, n int) *recorder {
	r := newRecorder(seed, bound.MaxLevel)
	r.play(n)
	return r
}

func (r *recorder) leader() *storagev1.Command {
	r.term++
	return &storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: r.term, Store: "store"}}
}

func (r *recorder) entry(cmds ...*storagev1.Command) {
	for i, c := range cmds {
		c.RequestId, c.TraceId = fmt.Sprintf("r%d-%d", len(r.log), i), "trace"
		if c.PutQueue != nil {
			c.PutQueue.UpdatedMs = r.now
		} else if c.PutTenant != nil {
			c.PutTenant.UpdatedMs = r.now
		}
	}
	e := &storagev1.Entry{Term: r.term, StampMs: r.now, ResumedMs: r.resumedMS, Commands: cmds}
	r.log = append(r.log, e)
	results, _ := r.m.Apply(r.s, uint64(len(r.log)), e)
	for _, res := range results {
		for _, l := range res.Leases {
			r.lease[l.Fencing] = keys.ExecutionID(l)
		}
	}
}

func (r *recorder) job() string {
	if r.hasWorkflows() && r.oneIn(8) {
		return r.sequenceJob()
	}
	return fmt.Sprintf("job-%d", r.rng.IntN(30))
}

func (r *recorder) tenant() string { return []string{"t", "t-1"}[r.rng.IntN(2)] }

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
	{8, bound.JobFeaturesLevel, (*recorder).keyedCreate},
	{3, bound.JobFeaturesLevel, (*recorder).retryNow},
	{1, bound.JobFeaturesLevel, (*recorder).filterTask},
	{1, bound.SelectionLevel, (*recorder).retryTask},
	{5, bound.JobFeaturesLevel, (*recorder).updateFeatures},
	{1, bound.AuditLevel, (*recorder).audit},
	{2, bound.SplitLevel, (*recorder).split},
	{5, bound.WorkflowLevel, (*recorder).createInSequence},
	{16, bound.WorkflowLevel, (*recorder).workOnDependents},
	{5, bound.WorkflowLevel, (*recorder).operateOnDependent},
	{1, bound.ForgetSettingsLevel, func(r *recorder) *storagev1.Command { return forgetAll(r.s) }},
	{2, bound.FiguresLevel, func(r *recorder) *storagev1.Command { return nextFigures(r.s, pick(r, "", "a")) }},
}

// command draws a command that a node could propose at the shard's level.
func (r *recorder) command() *storagev1.Command {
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
	if r.hasJournals && r.oneIn(3) {
		draw = (*recorder).durableCommand
	}
	cmd := draw(r)
	if r.oneIn(4) {
		r.addOptions(cmd)
	}
	if r.m.Meta().Level >= bound.JobFeaturesLevel {
		r.addJobFeatures(cmd)
	}
	if r.hasWorkflows() {
		r.addWorkflows(cmd)
	}
	if r.m.Meta().Level >= bound.SelectionLevel {
		r.addSelections(cmd)
	}
	if r.m.Meta().Level >= bound.SafeDefaultsLevel && !r.oneIn(4) {
		addSafeDefaults(cmd)
	}
	r.addLogs(cmd)
	return cmd
}

// play appends about n entries of random commands, with an occasional stall, full entry or change of leader.
func (r *recorder) play(n int) {
	for end := len(r.log) + n; len(r.log) < end; {
		cmds := make([]*storagev1.Command, 1+r.rng.IntN(3))
		for i := range cmds {
			cmds[i] = r.command()
		}
		r.now += r.rng.Int64N(pick[int64](r, 2000, 10_000, 20_000))
		if r.oneIn(50) {
			r.resumedMS = r.now
		}
		if r.entry(cmds...); r.oneIn(50) {
			r.entry(r.leader())
		}
		if r.hasWorkflows() && r.oneIn(50) {
			r.fullEntry(r.advance(), r.workOnDependents(), r.operateOnDependent())
		}
		if r.hasWorkflows() && r.oneIn(50) {
			r.driveRun()
		}
	}
}

func (r *recorder) oneIn(n int) bool { return r.rng.IntN(n) == 0 }

func pick[T any](r *recorder, choices ...T) T { return choices[r.rng.IntN(len(choices))] }

func raiseTo(level uint32) *storagev1.Command {
	return &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: level}}
}
