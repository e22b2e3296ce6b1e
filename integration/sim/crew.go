package sim

import (
	"encoding/binary"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	leaseMS = 1500
	// workers and producers are the numbers of simulated clients of each kind.
	workers, producers = 4, 2
)

// tenants are the tenants that own the simulated jobs.
var tenants = [...]string{"t", "u", "v"}

// crew simulates the cluster's clients: producers, operators and workers. Each retries a request under the same identity
// until it has a response.
type crew struct {
	// onlyStarts has the lease under which each attempt of an at-most-once execution was started.
	onlyStarts map[attemptRef]uint64
	// homes holds the store that the last response to each worker's claim named.
	homes  map[string]string
	c      *cluster
	jobs   []job
	claims int
	asked  int
	// verifies counts the verification requests.
	verifies int
	// paused holds the ids of the jobs to resume at the end of the run.
	paused map[string]bool
	// frozen is the version number of the latest change to a queue, tenant or pause rule.
	frozen uint64
	// limits holds the latest limits written for limitedQueue and limitedTenant.
	limits  [2]*storagev1.Limits
	filling filling
	// lastBackfill is the latest backfill that has not been cancelled, or nil.
	lastBackfill *storagev1.StartBackfill
	// waiting counts the requests without a response, and pausing those of them that pause or resume.
	waiting, pausing int
	// exactChanges counts the changes to the setting of exactQueue.
	exactChanges uint64
}

type job struct {
	// shard had the job when the client learned of it, and may have been split since; see cluster.home.
	shard      uint32
	tenant, id string
}

func (w *crew) start() {
	for i := range producers {
		w.c.after(w.c.between(second, 2*second), func() { w.produce(i) })
	}
	for i := range workers {
		w.c.after(w.c.between(second, 2*second), func() { w.poll(fmt.Sprintf("w%d", i)) })
	}
	w.c.after(w.c.between(second, 5*second), w.verify)
	w.c.after(w.c.between(second, 2*second), w.operate)
	if w.c.cfg.Workflows {
		w.c.after(second, w.operateWorkflows)
	}
	if w.c.cfg.journals {
		w.c.after(second, w.operateJournals)
	}
	if w.c.cfg.Saturated {
		startOverload(w.c)
	}
	if w.c.cfg.Damage {
		w.damageShard()
		for _, shard := range w.c.shardIDs() {
			w.repairShard(shard)
		}
	}
}

// produce runs producer i: it creates a job or performs a random operation, and then schedules itself again.
func (w *crew) produce(i int) {
	c := w.c
	if !c.busy {
		return
	}
	next := func(result.Result) {
		c.after(c.between(20*millisecond, 300*millisecond), func() { w.produce(i) })
	}
	if len(w.jobs) < 3 || c.rng.IntN(3) == 0 {
		w.create(next)
		return
	}
	j := w.jobs[c.rng.IntN(len(w.jobs))]
	switch c.rng.IntN(15) {
	case 12:
		w.limit(next)
		w.raceExactKeys()
	case 13, 14:
		w.burst(next)
	case 6, 7, 8:
		w.freeze(c.randomShard(), c.rng.IntN(len(frozen)), c.rng.IntN(2) == 0, next)
	case 9:
		w.askAbout(j, w.put(j), counted(c, Put, next))
	case 10:
		w.askAbout(j, w.backfill(j), counted(c, Backfilled, next))
	case 11:
		w.askAbout(j, w.updateOthers(j), next)
	case 0:
		c.count(Updated)
		w.askAbout(j, w.update(j), next)
	case 1:
		c.count(Deleted)
		w.askAbout(j, w.remove(j), next)
	case 2:
		c.count(Cancelled)
		w.cancel(j, next)
	case 3:
		w.pause(j, storagev1.JobState_JOB_STATE_PAUSED, next)
	case 4:
		w.pause(j, storagev1.JobState_JOB_STATE_ACTIVE, next)
	default:
		c.count(Triggered)
		w.askAbout(j, w.trigger(j), next)
	}
}

// key returns a new idempotency key and the request hash that goes with it.
func (w *crew) key() (key string, hash []byte) {
	w.asked++
	return fmt.Sprintf("key-%d", w.asked), binary.BigEndian.AppendUint64(nil, uint64(w.asked))
}

func (w *crew) create(next func(result.Result)) {
	c := w.c
	_, hash := w.key()
	j := job{tenant: tenants[c.rng.IntN(len(tenants))], id: fmt.Sprintf("job-%d", w.asked)}
	j.shard = c.shardOf(j.tenant, j.id)
	item := w.definition(j)
	item.Hash, item.KeyHash = hash, uint64(w.asked)
	if w.asked%4 == 0 && !c.runsOldRelease() {
		item.CreateBeforeMs = c.trueMS() + int64(w.asked%3)*200
	}
	knows := c.rng.IntN(2) == 0
	w.askAbout(j, func(n *node) *storagev1.Command {
		item := item.CloneVT()
		if knows {
			item.Horizon, item.HorizonFromMs = w.horizon(n, item.Schedule)
		}
		return &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{item}}}
	}, func(r result.Result) {
		if refusal := r.Items[0].Refusal; refusal != nil {
			if refusal.Field != "create_before" && !w.tooLate(j, item.Schedule, refusal) {
				c.fail("create of %s refused: %+v", j.id, refusal)
			}
			next(r)
			return
		}
		w.acknowledge(acceptedJob{j, r.Items[0].Incarnation})
		next(r)
	})
}

// acknowledge records that a client has created a job, which other requests may now name.
func (w *crew) acknowledge(j acceptedJob) {
	w.c.model.accepted = append(w.c.model.accepted, j)
	w.read(j)
	w.jobs = append(w.jobs, j.job)
}

// tooLate reports whether a create was correctly rejected because the schedule's last occurrence had passed before any leader
// accepted it.
func (w *crew) tooLate(j job, schedule *storagev1.Schedule, refusal *result.Refusal) bool {
	if _, made := w.c.model.shards[w.c.home(j)].jobs[j.id]; made || refusal.Field != "schedule" || schedule.GetCron().GetEndMs() == 0 {
		return false
	}
	s := series{schedule: schedule}
	_, left := s.after(w.c, w.c.trueMS()+clockLimit/millisecond)
	return !left
}

func (w *crew) update(j job) func(*node) *storagev1.Command {
	key, hash := w.key()
	u := &storagev1.UpdateJob{
		Tenant: j.tenant, JobId: j.id, IdempotencyKey: key, Hash: hash, Fields: []string{"labels"},
		Labels: []*storagev1.KeyValue{{Key: "k", Value: key}},
	}
	if w.c.rng.IntN(2) == 0 {
		u.Fields = append(u.Fields, "schedule")
		u.Schedule = w.schedule()
	}
	knows := w.c.rng.IntN(2) == 0
	return func(n *node) *storagev1.Command {
		u := u.CloneVT()
		if knows {
			u.Horizon, u.HorizonFromMs = w.horizon(n, u.Schedule)
		}
		return &storagev1.Command{UpdateJob: u}
	}
}

// pause pauses or resumes a job. Some pauses expire automatically.
func (w *crew) pause(j job, state storagev1.JobState, next func(result.Result)) {
	c := w.c
	key, hash := w.key()
	u := &storagev1.UpdateJob{
		Tenant: j.tenant, JobId: j.id, IdempotencyKey: key, Hash: hash, Fields: []string{"state", "pause"}, State: state,
		Pause: &storagev1.Pause{Resume: storagev1.CatchUp(c.rng.IntN(4))},
	}
	if state == storagev1.JobState_JOB_STATE_PAUSED && c.rng.IntN(3) == 0 {
		u.Pause.UntilMs = c.trueMS() + c.between(500, 3000)
	}
	w.paused[j.id] = true
	w.pausing++
	w.askAbout(j, func(*node) *storagev1.Command { return &storagev1.Command{UpdateJob: u.CloneVT()} }, func(r result.Result) {
		w.pausing--
		next(r)
	})
}

// frozen lists command builders for the pauses that affect many jobs: two queues, two tenants, and two pause rules. One rule
// selects the jobs that update has labelled, and the other the jobs of one team.
var frozen = [...]func(pause *storagev1.Pause, paused bool, version uint64) *storagev1.Command{
	freezeQueue("q0"), freezeQueue("q1"),
	freezeTenant(tenants[0]), freezeTenant(tenants[1]),
	freezeLabel("rule", &storagev1.LabelSelector{Key: "k", AnyValue: true}),
	freezeLabel("team", &storagev1.LabelSelector{Key: "team", Value: "a"}),
}

func freezeQueue(name string) func(*storagev1.Pause, bool, uint64) *storagev1.Command {
	shares := []*storagev1.PriorityShares{nil, {Strict: true, FloorPercent: 10}, {Weights: []uint32{1, 2, 3, 4, 5, 6, 7, 8, 9, 1000}}}
	return func(p *storagev1.Pause, paused bool, version uint64) *storagev1.Command {
		return &storagev1.Command{PutQueue: &storagev1.QueueSettings{
			Name: name, Paused: paused, Version: version, Pause: p, Shares: shares[version%3],
		}}
	}
}

func freezeTenant(name string) func(*storagev1.Pause, bool, uint64) *storagev1.Command {
	return func(p *storagev1.Pause, paused bool, version uint64) *storagev1.Command {
		return &storagev1.Command{PutTenant: &storagev1.TenantSettings{
			Name: name, Paused: paused, Version: version, Pause: p, Weight: uint32(version % 5),
		}}
	}
}

func freezeLabel(id string, label *storagev1.LabelSelector) func(*storagev1.Pause, bool, uint64) *storagev1.Command {
	return func(p *storagev1.Pause, paused bool, version uint64) *storagev1.Command {
		return &storagev1.Command{PutPauseRule: &storagev1.PauseRule{
			Id: id, Deleted: !paused, Version: version, Pause: p, Labels: []*storagev1.LabelSelector{label},
		}}
	}
}

// freeze applies or lifts the pause frozen[what] in a shard. Some pauses expire automatically.
func (w *crew) freeze(shard uint32, what int, paused bool, next func(result.Result)) {
	c := w.c
	p := &storagev1.Pause{Resume: storagev1.CatchUp(c.rng.IntN(4))}
	if paused && c.rng.IntN(2) == 0 {
		p.UntilMs = c.trueMS() + c.between(100, 3000)
	}
	w.frozen++
	c.count(Frozen)
	cmd := frozen[what](p, paused, w.frozen)
	if q := cmd.PutQueue; q != nil {
		q.AttemptTimeoutMs, q.Retry = w.attemptTimeout(), w.queueRetry()
	}
	if t := cmd.PutTenant; t != nil && c.rng.IntN(2) == 0 {
		t.Quota = &storagev1.Quota{MaxPendingJobs: 1 << 20} // Any quota makes the shard meter the tenant.
	}
	w.pausing++
	w.send(shard, cmd, func(r result.Result) {
		w.pausing--
		next(r)
	})
}

func (w *crew) remove(j job) func(*node) *storagev1.Command {
	key, hash := w.key()
	return func(n *node) *storagev1.Command {
		d := &storagev1.DeleteJob{Tenant: j.tenant, JobId: j.id, IdempotencyKey: key, Hash: hash}
		rows := n.rows(w.c.home(j))
		d.Hints, _ = query.LiveExecutionKeys(rows, j.tenant, j.id, bound.MaxBatch)
		// A one-shot job is deleted as by its handle. The id may belong to another job by the time that the command is applied.
		found, _ := query.FindOneShot(rows, j.tenant, j.id)
		d.Incarnation = found.ID.Incarnation
		return &storagev1.Command{DeleteJob: d}
	}
}

func (w *crew) trigger(j job) func(*node) *storagev1.Command {
	key, hash := w.key()
	return func(*node) *storagev1.Command {
		return &storagev1.Command{TriggerJob: &storagev1.TriggerJob{Tenant: j.tenant, JobId: j.id, Discriminator: key, Hash: hash}}
	}
}

// cancel cancels a job's first live execution, if the presumed leader has one and it is leased.
func (w *crew) cancel(j job, next func(result.Result)) {
	id, shard := "", w.c.home(j)
	if n := w.leader(shard); n != nil {
		if keys, _ := query.LiveExecutionKeys(n.rows(shard), j.tenant, j.id, 1); len(keys) > 0 {
			if e := executionAt(n, shard, keys[0]); e != "" {
				id = e
			}
		}
	}
	if id == "" {
		next(result.Result{})
		return
	}
	w.askAbout(j, func(n *node) *storagev1.Command {
		return withHint(n, w.c.home(j), id, func(hint []byte) *storagev1.Command {
			return &storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: id, Hint: hint}}
		})
	}, next)
}

// executionAt returns the id of the leased execution stored at key, or "" if the row is not a lease.
func executionAt(n *node, shard uint32, key []byte) string {
	if key[0] != keys.KindLeased {
		return ""
	}
	value, ok := n.rows(shard).Get(key)
	e := &storagev1.Execution{}
	if !ok || e.UnmarshalVT(value) != nil {
		return ""
	}
	return keys.ExecutionID(e)
}
