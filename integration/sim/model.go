package sim

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/split"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// model is an independent record of what the committed entries did. It sees each log index once, from the first replica to
// apply it, and knows nothing of rows or timers.
type model struct {
	c      *cluster
	shards map[uint32]*shardModel
	// accepted are jobs whose creation was acknowledged, with their incarnations, in the order of their acknowledgement.
	accepted []acceptedJob
	limits   modelLimits
	// entries counts the applied entries of all shards. Unlike a log index, it keeps growing across a restore.
	entries int
	// sequences and runs are not kept by shard, so their checks also hold between the children of a split.
	sequences sequences
	runs      map[keys.Identity]*workflowRun
	// resumable lists the runs and the heads of sequences that have become dead letters, until the operator takes them.
	resumable []keys.Identity
	// passed are dead letters that have left their sequence, and that no task has been started for.
	passed []*sequenceMember
	// journals are not kept by shard either. restoredChildren are dead letters that the operator has yet to purge.
	journals         map[keys.Identity]*journalModel
	restoredChildren []keys.Identity
	// failedChildren are other dead letters, which it requeues.
	failedChildren []keys.Identity
}

type acceptedJob struct {
	job
	incarnation uint64
}

type shardModel struct {
	// index and term are those of the last applied entry.
	index, term uint64
	// since is the timestamp at which the latest leadership began, fencing is the last fencing token issued, and offset is the
	// offset of the next event record.
	since int64
	// clockMS is the latest timestamp of an entry.
	clockMS int64
	fencing uint64
	offset  uint64
	jobs    map[string]*jobModel
	series  map[string]*series
	// executions is keyed by identity, and leases by fencing token.
	executions map[keys.Identity]*execution
	leases     map[uint64]*lease
	limits     shardLimits
	// standstills lists the stalls of the shard's leaders.
	standstills []standstill
	backlogs    []backlogRecord

	level       uint32
	quarantined bool
	damage      damagedRanges
	// cancelledHeirs identifies the splits whose cancellation the shard has accepted.
	cancelledHeirs []uint32
	// receipts holds the result of each create by its request hash, and keyHolders the newest job of each unique or debounce key.
	receipts   map[string]result.Item
	keyHolders map[string]*jobModel
	// revived holds the job of each unique key that was requeued last.
	revived map[string]*jobModel
	queues  map[string]*storagev1.QueueSettings
	tasks   map[string]*filterTask
	audit   map[string]auditRecord
}

// standstill records a stall of the leader of a term. The leader resumed at resumedMS, and the grace period for its leases
// lasts until untilMS at most. Both are read from that node's clock.
type standstill struct {
	term               uint64
	resumedMS, untilMS int64
}

type execution struct {
	// token is the fencing token of the live lease, or 0 if there is none. ended is the final event, or 0 if there is none
	// yet.
	token                uint64
	ended                storagev1.EventType
	due, cancelRequested bool
	// These are the numbers of the entries in which it was created, first leased, last leased and ended, or 0.
	createdIn, startedIn, leasedIn, endedIn int
	// retryMS is when its next attempt was due, if it was retrying at the time of the backup.
	retryMS int64
	// awaitedChildren means that it was then waiting for children, so that a release may end it with them.
	awaitedChildren bool
}

type lease struct {
	deadline, length int64
	claimID          string
	// leasedMS is when it was granted, and timeoutAt the deadline of its attempt, or 0.
	leasedMS, timeoutAt int64
	// graceStartMS is the earliest time from which a leader change can have extended it.
	graceStartMS int64
	// workerEnforces means that heartbeats may extend it beyond timeoutAt.
	workerEnforces bool
	isPrefetched   bool
	limited
}

func newModel(c *cluster) model {
	m := model{c: c, shards: map[uint32]*shardModel{}, limits: modelLimits{paces: map[paceName]*pace{}}}
	m.sequences, m.runs, m.journals = newSequences(), map[keys.Identity]*workflowRun{}, map[keys.Identity]*journalModel{}
	for _, shard := range c.shardIDs() {
		m.shards[shard] = &shardModel{
			jobs: map[string]*jobModel{}, series: map[string]*series{}, executions: map[keys.Identity]*execution{}, leases: map[uint64]*lease{},
			limits: shardLimits{running: map[keyName]int{}}, level: 1, receipts: map[string]result.Item{}, keyHolders: map[string]*jobModel{},
			queues: map[string]*storagev1.QueueSettings{}, tasks: map[string]*filterTask{}, audit: map[string]auditRecord{},
			revived: map[string]*jobModel{},
		}
	}
	return m
}

// stoodStill records that a node has resumed after a stall of the given length. The model does not trust what log entries say
// about the stall. A step of the node's clock may shorten the measured stall, and another may shorten the grace period after
// it, so the model allows for two.
func (m *model) stoodStill(n *node, length int64) {
	const step = 2*clockLimit + millisecond
	if length-step < second {
		return
	}
	for shard, l := range n.leaderships {
		m.c.count(LeaderStoodStill)
		s := m.shards[shard]
		s.standstills = append(s.standstills, standstill{l.term, n.clockMS(), n.clockMS() + (length-2*step)/millisecond})
	}
}

// entry is one log entry as the model processes it.
type entry struct {
	c       *cluster
	shard   uint32
	s       *shardModel
	term    uint64
	stampMS int64
	// number is its position among all entries; see model.entries.
	number int
	// level is that of the shard before it.
	level uint32
	// tokens holds the fencing tokens of its completions.
	tokens map[uint64]bool
	// given holds the schedules that its commands assigned to jobs.
	given map[jobVersion]*storagev1.Schedule
	// keyed holds its creates with a key, by the incarnation that they returned, and replaced the jobs that they must cancel.
	keyed    map[uint64]keyedCreate
	replaced []*jobModel
	// release is the command that ended the shard's quarantine, or nil.
	release *storagev1.ReleaseQuarantine
	// rows are those of the shard after it.
	rows rows.Reader
}

// applied updates the model with an applied entry, unless another replica has already reported it.
func (m *model) applied(by *machine, r rows.Reader, index uint64, e *storagev1.Entry, results []result.Result) {
	s := m.shards[by.shard]
	if s == nil {
		m.c.fail("M1: shard %d applies entry %d, but its parent is not sealed", by.shard, index)
		return
	}
	if index <= s.index {
		return
	}
	s.index, s.term = index, max(s.term, e.Term)
	m.entries++
	in := entry{
		c: m.c, shard: by.shard, s: s, term: e.Term, stampMS: e.StampMs, number: m.entries, level: s.level, rows: r,
		tokens: map[uint64]bool{}, given: map[jobVersion]*storagev1.Schedule{}, keyed: map[uint64]keyedCreate{},
	}
	for i, cmd := range e.Commands {
		if results[i].Refusal == nil {
			in.beforeEvents(cmd, results[i])
			in.stopped(e, r, results[i].Leases)
		}
	}
	in.checkFirstRaise(by.n, results)
	s.clockMS = max(s.clockMS, e.StampMs)
	query.Events(r, s.offset, func(offset uint64, record *storagev1.EventRecord) bool {
		if record.Index != index {
			m.c.fail("shard %d: event record %d is of entry %d, read at %d", by.shard, offset, record.Index, index)
		}
		s.offset = offset + 1
		for _, ev := range record.Events {
			in.event(ev)
		}
		return true
	})
	for i, cmd := range e.Commands {
		if results[i].Refusal == nil {
			in.afterEvents(cmd, results[i], r)
		}
	}
	if in.release != nil {
		in.released(r)
	}
	if seal := rows.SealOf(r); seal != nil && m.c.layout.Has(by.shard) {
		m.c.sealed(by.n, split.FromMessage(seal), index, r)
	}
}

// beforeEvents records what an accepted command asked for and received, against which the entry's events are checked.
func (in *entry) beforeEvents(cmd *storagev1.Command, r result.Result) {
	if cmd.LeaderStart != nil {
		in.leaderStarted()
	}
	if cancel := cmd.CancelSplit; cancel != nil {
		in.s.cancelledHeirs = append(in.s.cancelledHeirs, cancel.Split.Heir)
	}
	in.requireWritable(cmd)
	in.raised(cmd.RaiseLevel)
	in.quarantine(cmd, r)
	in.limit(cmd)
	in.s.putQueue(cmd.PutQueue)
	in.audited(cmd.PutAudit)
	in.noteKeyed(cmd.CreateJobs, r)
	in.c.model.sequences.note(cmd.CreateJobs, r)
	in.noteBacklog(cmd)
	in.countTimerPicks(cmd.Claim, r)
	in.granted(r.Leases)
	in.journalCommand(cmd, r)
	in.schedules(cmd, in.stampMS, r)
	for k, h := range cmd.GetHeartbeats().GetItems() {
		in.extended(h, r.Items[k])
	}
	for _, item := range cmd.GetCompletions().GetItems() {
		in.tokens[item.Fencing] = true
	}
}

// afterEvents checks an accepted command's result against the state after the entry, and counts the command.
func (in *entry) afterEvents(cmd *storagev1.Command, r result.Result, rows rows.Reader) {
	for k, item := range cmd.GetCreateJobs().GetItems() {
		in.created(item, r.Items[k])
	}
	for k, h := range cmd.GetHeartbeats().GetItems() {
		in.logged(h, r.Items[k], rows)
	}
	for k := range cmd.GetCompletions().GetItems() {
		if refusal := r.Items[k].Refusal; refusal != nil && refusal.Code == result.FailedPrecondition {
			in.c.count(StaleRefused)
		}
	}
	in.checkLeasedJournals(r.Leases)
	in.taskStarted(cmd.StartTask, rows)
	in.taskStepped(r.Task)
	in.repaired(cmd, r, rows)
	if len(r.Items) == 0 || slices.ContainsFunc(r.Items, func(item result.Item) bool { return item.Refusal == nil }) {
		cmd.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
			in.c.report.commands[field.Number()]++
			return true
		})
	}
}

// unfinished describes an execution, upgrade, release or repair that has not ended, or returns "" if all have.
func (m *model) unfinished() string {
	for _, shard := range m.c.shardIDs() {
		s := m.shards[shard]
		if isDamaged := s.damage.covers(s.index); isDamaged || s.quarantined || s.level < bound.MaxLevel {
			return fmt.Sprintf("shard %d: level %d, in quarantine: %t, damaged: %t", shard, s.level, s.quarantined, isDamaged)
		}
		for id, x := range s.executions {
			if x.ended == 0 {
				return fmt.Sprintf("shard %d: %s, token %d", shard, id, x.token)
			}
		}
		for id, x := range s.series {
			if x.queuedMS != 0 {
				return fmt.Sprintf("shard %d: %s has no verdict on %d", shard, id, x.queuedMS)
			}
		}
	}
	return ""
}
