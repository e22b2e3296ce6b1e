package rpc

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/bulk"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/cluster"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/executions"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/jobs"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/queues"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/schedules"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/workers"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// startMS is where the fake clock starts: 2026-01-01T00:00:00Z.
const startMS = 1_767_225_600_000

// fakeBackend is a node without disk, raft and clock: real state machines over rows in memory.
type fakeBackend struct {
	mu  sync.Mutex
	now int64
	// tick is how long a look at the clock takes.
	tick     int64
	shards   []*fakeShard
	shardMap *shard.Map
	queues   map[string]*storagev1.QueueSettings
	tenants  map[string]*storagev1.TenantSettings
	rules    map[string]*storagev1.PauseRule
	cluster  backend.ClusterStatus
	// strained are queues whose new work below a priority is refused.
	strained map[string]uint32
	// full says what tenants have used up of their quotas.
	full map[string]string
	fakeOperator
	fakeVerifier
	fakeClock

	// fail, if set, is asked before each command; an error is what Do answers. With applied set, the command is applied
	// all the same: its answer is lost.
	fail    func(shard uint32, cmd *storagev1.Command) error
	applied bool
	// failView is what View answers.
	failView error
	// failPoll is what Poll answers.
	failPoll error
	// onPoll is called at the start of each Poll.
	onPoll   func(backend.PollRequest)
	released []*storagev1.Execution
	commands int
	journals backend.JournalWatcher
}

type fakeShard struct {
	id      uint32
	state   memoryState
	machine *fsm.Machine
	index   uint64
	// journals, if set, is notified of changes to journals.
	journals *backend.JournalWatcher
}

func newFakeBackend(shards int) *fakeBackend {
	b := &fakeBackend{
		now: startMS, queues: map[string]*storagev1.QueueSettings{}, tenants: map[string]*storagev1.TenantSettings{},
		rules: map[string]*storagev1.PauseRule{},
	}
	var ids []uint32
	for i := range shards {
		sh := &fakeShard{id: uint32(i + 1), state: memoryState{}, journals: &b.journals}
		ids = append(ids, sh.id)
		sh.machine = fsm.Open(sh.id, sh.state)
		b.shards = append(b.shards, sh)
		sh.apply(b.now, &storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1, Store: "store"}})
		sh.apply(b.now, &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.MaxLevel}})
	}
	var slots [keys.Slots]uint32
	for slot := range slots {
		slots[slot] = ids[slot%shards]
	}
	b.shardMap = must(shard.NewMap(1, ids, slots))
	return b
}

func (sh *fakeShard) apply(nowMS int64, cmd *storagev1.Command) result.Result {
	sh.index++
	results, effects := sh.machine.Apply(sh.state, sh.index, &storagev1.Entry{
		Term: 1, StampMs: nowMS, Commands: []*storagev1.Command{cmd.CloneVT()},
	})
	if sh.journals != nil {
		sh.journals.Changed(effects.Journals)
	}
	return results[0]
}

func (b *fakeBackend) shard(id uint32) *fakeShard { return b.shards[id-1] }

func (b *fakeBackend) Current() *shard.Map { return b.shardMap }

func (b *fakeBackend) Shards() []uint32 { return b.shardMap.Shards() }

func (b *fakeBackend) ShardOf(tenant, jobID string) uint32 { return b.shardMap.ShardOf(tenant, jobID) }

func (b *fakeBackend) NowMS() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.now += b.tick
	return b.now
}

// pass lets time go by.
func (b *fakeBackend) pass(ms int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.now += ms
	for _, sh := range b.shards {
		sh.apply(b.now, &storagev1.Command{Advance: &storagev1.Advance{Limit: 1000}})
	}
}

func (b *fakeBackend) DoAll(ctx context.Context, cmds []shard.Command) []shard.Outcome {
	all := make([]shard.Outcome, len(cmds))
	for i, c := range cmds {
		all[i].Result, all[i].Err = b.Do(ctx, c.Shard, c.Command)
	}
	return all
}

func (b *fakeBackend) Do(ctx context.Context, shard uint32, cmd *storagev1.Command) (result.Result, error) {
	if err := ctx.Err(); err != nil {
		return result.Result{}, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.commands++
	var failure error
	if b.fail != nil {
		failure = b.fail(shard, cmd)
	}
	if failure != nil && !b.applied {
		return result.Result{}, failure
	}
	res := b.shard(shard).apply(b.now, cmd)
	for step := res; cmd.StartBackfill != nil && step.Refusal == nil && step.Task.Backfill.Schedule.Every != nil; {
		if step = b.shard(shard).apply(b.now, &storagev1.Command{StepTask: &storagev1.StepTask{Id: step.Task.Id}}); !step.More {
			break
		}
	}
	if failure != nil {
		return result.Result{}, failure
	}
	return res, nil
}

func (b *fakeBackend) Admit(_ uint32, queue string, priority uint32) error {
	if priority < b.strained[queue] {
		return &shard.Overloaded{Reason: "too old", RetryAfter: 5 * time.Second}
	}
	return nil
}

func (b *fakeBackend) TakeQuota(_ context.Context, _ time.Duration, _ uint32, tenant string, _ rows.Usage) (string, func(bool)) {
	return b.full[tenant], func(bool) {}
}

func (b *fakeBackend) TenantUsage(string) (rows.Usage, bool) {
	return rows.Usage{PendingJobs: 7, StoredBytes: 1000}, false
}

func (b *fakeBackend) View(_ context.Context, shard uint32, _ bool, fn func(rows.Reader) error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.failView != nil {
		return b.failView
	}
	return fn(b.shard(shard).state)
}

// Poll never waits: what is ready now is what there is.
func (b *fakeBackend) Poll(_ context.Context, req backend.PollRequest) ([]*storagev1.Execution, error) {
	if b.onPoll != nil {
		b.onPoll(req)
	}
	if b.failPoll != nil {
		return nil, b.failPoll
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	var leases []*storagev1.Execution
	for _, sh := range b.shards {
		for _, value := range sh.state.rows(keys.KindLeased) {
			e := &storagev1.Execution{}
			if err := e.UnmarshalVT(value); err != nil {
				return nil, err
			}
			if e.ClaimId == req.ClaimID {
				leases = append(leases, e)
			}
		}
	}
	if len(leases) > 0 {
		return leases, nil
	}
	for _, sh := range b.shards {
		sh.apply(b.now, &storagev1.Command{Advance: &storagev1.Advance{Limit: 1000}})
		var picks [][]byte
		for key := range sh.state.scan(keys.KindReady) {
			if ref, err := query.DecodeReady(key); err == nil && slices.Contains(req.Queues, ref.Queue) && len(leases)+len(picks) < req.Max {
				picks = append(picks, bytes.Clone(key))
			}
		}
		result := sh.apply(b.now, &storagev1.Command{Claim: &storagev1.Claim{
			ClaimId: req.ClaimID, Worker: req.Worker, LeaseMs: req.LeaseMS, Picks: picks,
		}})
		leases = append(leases, result.Leases...)
	}
	return leases, nil
}

func (b *fakeBackend) Release(leases []*storagev1.Execution) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.released = append(b.released, leases...)
}

// put replaces settings as the control plane does.
func put[S interface{ GetVersion() uint64 }](all map[string]S, name string, expected uint64, s S, stamp func(version uint64) S) (S, error) {
	current, ok := all[name]
	var none S
	switch {
	case ok && expected == 0:
		return none, &shard.Refused{Refusal: &result.Refusal{Code: result.AlreadyExists, Message: name + " exists"}}
	case !ok && expected != 0:
		return none, &shard.Refused{Refusal: &result.Refusal{Code: result.NotFound, Message: name + " is unknown"}}
	case ok && expected != backend.AnyVersion && expected != current.GetVersion():
		return none, &shard.Refused{Refusal: &result.Refusal{Code: result.Aborted, Message: "stale version", Version: current.GetVersion()}}
	}
	version := uint64(1)
	if ok {
		version = current.GetVersion() + 1
	}
	all[name] = stamp(version)
	return all[name], nil
}

func (b *fakeBackend) PutQueue(_ context.Context, s *storagev1.QueueSettings, expected uint64) (*storagev1.QueueSettings, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return put(b.queues, s.Name, expected, s, func(version uint64) *storagev1.QueueSettings {
		s = s.CloneVT()
		s.Version = version
		for _, sh := range b.shards {
			sh.apply(b.now, &storagev1.Command{PutQueue: s})
		}
		return s
	})
}

func (b *fakeBackend) Queue(_ context.Context, name string) (*storagev1.QueueSettings, error) {
	if s := b.queues[name]; s != nil {
		return s, nil
	}
	return nil, &shard.Refused{Refusal: &result.Refusal{Code: result.NotFound, Message: "no queue " + name}}
}

func (b *fakeBackend) Queues(context.Context) ([]*storagev1.QueueSettings, error) {
	return slices.Collect(maps.Values(b.queues)), nil
}

func (b *fakeBackend) DeleteQueue(_ context.Context, name string, expected uint64) error {
	current := b.queues[name]
	switch {
	case current == nil:
		return &shard.Refused{Refusal: &result.Refusal{Code: result.NotFound, Message: "no queue " + name}}
	case expected != backend.AnyVersion && expected != current.Version:
		return &shard.Refused{Refusal: &result.Refusal{Code: result.Aborted, Message: "stale version", Version: current.Version}}
	}
	delete(b.queues, name)
	return nil
}

func (b *fakeBackend) PutTenant(_ context.Context, s *storagev1.TenantSettings, expected uint64) (*storagev1.TenantSettings, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return put(b.tenants, s.Name, expected, s, func(version uint64) *storagev1.TenantSettings {
		s = s.CloneVT()
		s.Version = version
		for _, sh := range b.shards {
			sh.apply(b.now, &storagev1.Command{PutTenant: s})
		}
		return s
	})
}

func (b *fakeBackend) Tenant(_ context.Context, name string) (*storagev1.TenantSettings, error) {
	if s := b.tenants[name]; s != nil {
		return s, nil
	}
	return nil, &shard.Refused{Refusal: &result.Refusal{Code: result.NotFound, Message: "no tenant " + name}}
}

func (b *fakeBackend) Tenants(context.Context) ([]*storagev1.TenantSettings, error) {
	return slices.Collect(maps.Values(b.tenants)), nil
}

func (b *fakeBackend) PutPauseRule(_ context.Context, r *storagev1.PauseRule, expected uint64) (*storagev1.PauseRule, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return put(b.rules, r.Id, expected, r, func(version uint64) *storagev1.PauseRule {
		r = r.CloneVT()
		r.Version, r.CreatedMs = version, max(r.CreatedMs, 1)
		for _, sh := range b.shards {
			sh.apply(b.now, &storagev1.Command{PutPauseRule: r})
		}
		return r
	})
}

func (b *fakeBackend) PauseRule(_ context.Context, id string) (*storagev1.PauseRule, error) {
	if r := b.rules[id]; r != nil && !r.Deleted {
		return r, nil
	}
	return nil, &shard.Refused{Refusal: &result.Refusal{Code: result.NotFound, Message: "no pause rule " + id}}
}

func (b *fakeBackend) PauseRules(context.Context) ([]*storagev1.PauseRule, error) {
	all := slices.Collect(maps.Values(b.rules))
	return slices.DeleteFunc(all, (*storagev1.PauseRule).GetDeleted), nil
}

func (b *fakeBackend) DeleteTenant(ctx context.Context, name string, expected uint64) (backend.TaskProgress, error) {
	current, err := b.Tenant(ctx, name)
	if err != nil {
		return backend.TaskProgress{}, err
	}
	marked := current.CloneVT()
	marked.Deleting = true
	if _, err := b.PutTenant(ctx, marked, expected); err != nil {
		return backend.TaskProgress{}, err
	}
	return b.RunTask(ctx, &storagev1.StartTask{
		Id: "delete-tenant:" + name, Kind: storagev1.TaskKind_TASK_KIND_DELETE_TENANT, Filter: &storagev1.Filter{Tenant: name},
	})
}

func (b *fakeBackend) RunTask(ctx context.Context, task *storagev1.StartTask) (backend.TaskProgress, error) {
	sum := backend.TaskProgress{ID: task.Id, Finished: true}
	for _, shardID := range b.Shards() {
		result, err := b.Do(ctx, shardID, &storagev1.Command{StartTask: task.CloneVT()})
		for err == nil && result.Refusal == nil && !result.Task.Finished {
			result, err = b.Do(ctx, shardID, &storagev1.Command{StepTask: &storagev1.StepTask{Id: task.Id, Limit: 1000}})
		}
		if err != nil {
			return sum, err
		}
		if result.Refusal != nil {
			return sum, &shard.Refused{Refusal: result.Refusal}
		}
		sum.Done += result.Task.DoneCount
		sum.Seen += result.Task.SeenCount
		sum.Refused += result.Task.RefusedCount
		sum.Notes = rows.AddNotes(sum.Notes, result.Task.Notes.GetNotes()...)
	}
	return sum, nil
}

func (b *fakeBackend) Cluster(_ context.Context, topTenants, _ int) (backend.ClusterStatus, error) {
	status := b.cluster
	status.Tenants = status.Tenants[:min(topTenants, len(status.Tenants))]
	return status, nil
}

// fakeOperator says what it was asked, and that node n2 has two replicas left.
type fakeOperator struct {
	asked []string
	fail  error
}

func (o *fakeOperator) TransferLeaders(_ context.Context, req backend.TransferRequest) (moved []backend.LeaderTransfer, err error) {
	o.asked = append(o.asked, fmt.Sprintf("transfer %v %s %s", req.Shards, req.From, req.To))
	for _, shard := range req.Shards {
		t := backend.LeaderTransfer{Shard: shard, From: req.From, To: req.To}
		if shard == 2 {
			t.Reason = "no"
		}
		moved = append(moved, t)
	}
	return moved, o.fail
}

func (o *fakeOperator) change(what, node string) (backend.NodeChange, error) {
	o.asked = append(o.asked, what+" "+node)
	return backend.NodeChange{Node: node, Store: "s2", State: backend.StateDraining, Led: 1, Replicas: 2, Staying: 1, Message: what}, o.fail
}

func (o *fakeOperator) Drain(_ context.Context, node string) (backend.NodeChange, error) {
	return o.change("drain", node)
}

func (o *fakeOperator) Undrain(_ context.Context, node string) (backend.NodeChange, error) {
	return o.change("undrain", node)
}

func (o *fakeOperator) RemoveNode(_ context.Context, node string) (backend.NodeChange, error) {
	return o.change("remove", node)
}

func (o *fakeOperator) ReplaceStore(_ context.Context, node string) (backend.NodeChange, error) {
	return o.change("replace", node)
}

// memoryState is a shard's rows.
type memoryState map[string][]byte

func (m memoryState) Get(key []byte) ([]byte, bool) {
	value, ok := m[string(key)]
	return value, ok
}

func (m memoryState) Set(key, value []byte) { m[string(key)] = value }

func (m memoryState) Delete(key []byte) { delete(m, string(key)) }

func (m memoryState) DeleteRange(start, end []byte) {
	m.Scan(start, end, func(key, _ []byte) bool {
		m.Delete(key)
		return true
	})
}

func (m memoryState) Scan(start, end []byte, fn func(key, value []byte) bool) {
	var keys []string
	for key := range m {
		if key >= string(start) && (end == nil || key < string(end)) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	for _, key := range keys {
		if !fn([]byte(key), m[key]) {
			return
		}
	}
}

func (m memoryState) scan(kind byte) func(yield func(key, value []byte) bool) {
	return func(yield func(key, value []byte) bool) { m.Scan([]byte{kind}, []byte{kind + 1}, yield) }
}

func (m memoryState) rows(kind byte) (values [][]byte) {
	for _, value := range m.scan(kind) {
		values = append(values, value)
	}
	return values
}

// newTestServer is the handlers without a transport.
func newTestServer(t *testing.T, b *fakeBackend) *testServer {
	t.Helper()
	h, err := assembleOn(b, Options{Logger: testLogger(t), Journals: &b.journals})
	if err != nil {
		t.Fatal(err)
	}
	return withHandlers(h)
}

// testServer is a server on which tests can call the handlers of all services directly.
type testServer struct {
	http.Handler
	*assembly
	*jobHandlers
	*scheduleHandlers
	*workerHandlers
	*executionHandlers
	*queueHandlers
	*tenantHandlers
	*pauseHandlers
	*clusterHandlers
	*bulkHandlers
}

type (
	jobHandlers       = jobs.Service
	scheduleHandlers  = schedules.Service
	workerHandlers    = workers.Service
	executionHandlers = executions.Service
	queueHandlers     = queues.Service
	tenantHandlers    = queues.Tenants
	pauseHandlers     = queues.Pauses
	clusterHandlers   = cluster.Service
	bulkHandlers      = bulk.Service
)

func withHandlers(a *assembly) *testServer {
	api := a.services
	return &testServer{
		a.server, a, api.jobs, api.schedules, api.workers, api.executions, api.queues, api.tenants, api.pauses, api.cluster, api.bulk,
	}
}

// memoryInUse returns the bytes that requests hold.
func (s *testServer) memoryInUse() int64 {
	used, _, _ := s.inflight.Usage()
	return used
}
