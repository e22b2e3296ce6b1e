package dispatch_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/tuning"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/store"
)

// leader is a dispatcher that plans on a real replica loop, with one shard and a virtual clock. It records the log's entries.
type leader struct {
	t      *testing.T
	engine store.Engine
	host   *replica.Host
	d      *dispatch.Dispatcher

	mu      sync.Mutex
	machine *fsm.Machine
	entries []string
}

// slowDisk makes each sync take a fixed time.
type slowDisk struct {
	store.Engine
	syncTime time.Duration
}

func (d slowDisk) Commit(b store.Batch, sync bool) (func() error, error) {
	wait, err := d.Engine.Commit(b, sync)
	if wait == nil {
		return nil, err
	}
	return func() error {
		time.Sleep(d.syncTime)
		return wait()
	}, err
}

func onLeader(t *testing.T, syncTime time.Duration, test func(l *leader)) {
	synctest.Test(t, func(t *testing.T) {
		check := func(err error) {
			if err != nil {
				t.Fatal(err)
			}
		}
		l := &leader{t: t, engine: slowDisk{store.OpenMemory(), syncTime}}
		check(replica.Bootstrap(l.engine, []replica.Seed{{Shard: 1, ID: 1, Voters: []uint64{1}}}))
		state, _, err := replica.Load(l.engine, 1)
		check(err)
		l.d, err = dispatch.New(dispatch.Config{Tick: tick}, l)
		check(err)
		l.host, err = replica.NewHost(replica.HostConfig{
			Config: replica.Config{Store: "s", Logger: slog.New(slog.DiscardHandler), Patience: tuning.MaxQueueDelay, OpenMachine: l.open},
			Now:    l.Now, Listener: l, Planner: l.d,
		}, l.engine, []replica.ReplicaState{state})
		check(err)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { _ = l.host.Run(ctx) })
		running.Go(func() { _ = l.d.RunLoader(ctx) })
		l.settle()
		l.propose(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.MaxLevel}})
		l.settle()
		test(l)
	})
}

func (l *leader) Rows(shard uint32) dispatch.Rows           { return store.NewReader(l.engine, shard) }
func (l *leader) ShardOf(_, _ string) uint32                { return 1 }
func (l *leader) Now() int64                                { return time.Now().UnixMilli() }
func (l *leader) MayFire() bool                             { return true }
func (l *leader) OnEstablished(shard uint32, term uint64)   { l.d.Takeover(shard, term) }
func (l *leader) OnApplied(shard uint32, e *result.Effects) { l.d.Applied(shard, e) }
func (l *leader) OnStepDown(shard uint32)                   { l.d.StepDown(shard) }

func (l *leader) ProposeAll(all []shard.Command) {
	var proposals []shard.Command
	for _, p := range all {
		proposals = append(proposals, shard.Command{Shard: p.Shard, Command: p.Command, Done: p.Done, Last: true})
	}
	l.host.ProposeAll(proposals)
}

func (l *leader) open(shard uint32, rows rows.Reader) replica.Machine {
	l.machine = fsm.Open(shard, rows)
	return l
}

// Apply records an entry as the names of its commands, each followed by the jobs that it leased.
func (l *leader) Apply(s rows.State, index uint64, e *storagev1.Entry) ([]result.Result, result.Effects) {
	l.mu.Lock()
	defer l.mu.Unlock()
	results, effects := l.machine.Apply(s, index, e)
	var commands []string
	for i, cmd := range e.Commands {
		text, _, _ := strings.Cut(cmd.String(), ":")
		for _, lease := range results[i].Leases {
			text += " " + lease.JobId
		}
		commands = append(commands, text)
	}
	l.entries = append(l.entries, strings.Join(commands, ", "))
	return results, effects
}

// settle returns the entries since the previous call, once no more follow.
func (l *leader) settle() (entries []string) {
	time.Sleep(2 * time.Second)
	l.mu.Lock()
	defer l.mu.Unlock()
	entries, l.entries = l.entries, nil
	return entries
}

func (l *leader) wantEntries(want ...string) {
	l.t.Helper()
	if got := l.settle(); !slices.Equal(got, want) {
		l.t.Errorf("the entries are %q, want %q", got, want)
	}
}

// propose returns when the command is queued or in flight.
func (l *leader) propose(cmd *storagev1.Command) {
	l.host.Propose(1, cmd, func(result.Result, error) {})
	synctest.Wait()
}

func (l *leader) create(delayMS int64, ids ...string) {
	create := &storagev1.CreateJobs{}
	for _, id := range ids {
		create.Items = append(create.Items, &storagev1.CreateJob{
			Tenant: "t", JobId: id, Hash: []byte{1}, Schedule: &storagev1.Schedule{DelayMs: delayMS},
			Template: &storagev1.Template{Queue: "q", LeaseMs: 60_000},
		})
	}
	l.propose(&storagev1.Command{CreateJobs: create})
}

// poll starts a poll, whose leases arrive on the channel.
func (l *leader) poll(claim string, n int, wait time.Duration) <-chan []*storagev1.Execution {
	got := make(chan []*storagev1.Execution, 1)
	go func() {
		leases, _ := l.d.Poll(l.t.Context(), backend.PollRequest{ClaimID: claim, Worker: "w", Queues: []string{"q"}, Max: n, Wait: wait})
		got <- leases
	}()
	synctest.Wait()
	return got
}

func completionOf(e *storagev1.Execution) *storagev1.Command {
	item := &storagev1.Completion{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED}
	return &storagev1.Command{Completions: &storagev1.Completions{Items: []*storagev1.Completion{item}}}
}

func TestAJobIsLeasedInTheEntryThatCreatesIt(t *testing.T) {
	onLeader(t, time.Millisecond, func(l *leader) {
		first, second := l.poll("1", 10, time.Minute), l.poll("2", 10, time.Minute)
		l.create(0, "a")
		l.create(0, "b")
		l.create(0, "c")
		l.wantEntries("create_jobs, claim a", "create_jobs, create_jobs, claim b c")
		if a, b := len(<-first), len(<-second); a+b != 3 {
			l.t.Errorf("the polls got %d and %d leases, want 3 in all", a, b)
		}
	})
}

func TestACompletionAndAClaimShareAnEntry(t *testing.T) {
	onLeader(t, time.Millisecond, func(l *leader) {
		l.create(0, "a", "b", "c", "d")
		l.settle()
		leases := <-l.poll("1", 1, 0)
		l.poll("2", 1, 0) // the others arrive while this entry is in flight
		l.propose(completionOf(leases[0]))
		l.poll("3", 1, 0)
		l.poll("4", 1, 0)
		l.wantEntries("claim a", "claim b", "completions, claim c, claim d")
	})
}

func TestAnIdleWorkersCompletionSharesTheEntryOfTheNextCreate(t *testing.T) {
	onLeader(t, time.Millisecond, func(l *leader) {
		leases := l.poll("1", 1, time.Minute)
		l.create(0, "a")
		l.d.Piggyback([]shard.Command{{Shard: 1, Command: completionOf((<-leases)[0]), Done: func(result.Result, error) {}}})
		l.poll("2", 1, time.Minute)
		time.Sleep(tick - time.Millisecond)
		l.create(0, "b")
		l.wantEntries("create_jobs, claim a", "create_jobs, completions, claim b")
	})
}

func TestANewJobDoesNotStartEarly(t *testing.T) {
	onLeader(t, time.Millisecond, func(l *leader) {
		l.poll("1", 1, time.Minute)
		l.create(1, "a")
		l.wantEntries("create_jobs", "claim a")
	})
}

func TestANewJobDoesNotOvertakeABacklog(t *testing.T) {
	onLeader(t, time.Millisecond, func(l *leader) {
		l.create(0, "x", "y", "z")
		l.settle()
		l.poll("1", 1, time.Minute)
		l.poll("2", 1, time.Minute)
		l.create(0, "a")
		if got := l.settle(); len(got) < 2 || !strings.HasPrefix(got[1], "create_jobs, claim y") {
			l.t.Errorf("the entries are %q, want the second poll to get y", got)
		}
	})
}

func TestANewJobDoesNotBypassALimitOrAPause(t *testing.T) {
	limits := &storagev1.Limits{Era: 1, Rate: &storagev1.Rate{Starts: 1, PerMs: 1000}} // the shard gets no permits
	for name, cmd := range map[string]*storagev1.Command{
		"queue limit":  {PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Limits: limits}},
		"tenant limit": {PutTenant: &storagev1.TenantSettings{Name: "t", Version: 1, Limits: limits}},
		"pause":        {PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Paused: true}},
	} {
		t.Run(name, func(t *testing.T) {
			onLeader(t, time.Millisecond, func(l *leader) {
				l.propose(cmd)
				l.settle()
				l.poll("1", 1, time.Minute)
				l.create(0, "a")
				if got := strings.Join(l.settle(), ", "); got != "create_jobs, advance" {
					l.t.Errorf("the commands are %q, want the job to become ready without a claim", got)
				}
			})
		})
	}
}

func TestADuplicateCreateCostsNoFurtherEntry(t *testing.T) {
	onLeader(t, time.Millisecond, func(l *leader) {
		l.poll("1", 1, time.Minute)
		l.poll("2", 1, time.Minute)
		l.create(0, "a")
		l.create(0, "a")
		l.wantEntries("create_jobs, claim a", "create_jobs, claim")
		l.create(0, "b")
		l.wantEntries("create_jobs, claim b")
	})
}

func TestJobsAreLeasedInTheNextEntryIfTheirOwnIsFull(t *testing.T) {
	for jobs, want := range map[int]int{bound.MaxBatch / 2: 1, bound.MaxBatch/2 + 1: 2} {
		onLeader(t, time.Millisecond, func(l *leader) {
			var ids []string
			for _, j := range numbered(jobs, job{}) {
				ids = append(ids, j.id)
			}
			leases := l.poll("1", jobs, time.Minute)
			l.create(0, ids...)
			if got, entries := len(<-leases), len(l.settle()); got != jobs || entries != want {
				l.t.Errorf("%d of %d jobs were leased in %d entries, want %d entries", got, jobs, entries, want)
			}
		})
	}
}

func TestANonBlockingPollGetsReadyWorkBehindASlowEntry(t *testing.T) {
	onLeader(t, 200*time.Millisecond, func(l *leader) {
		l.create(0, "a")
		l.settle()
		l.create(time.Hour.Milliseconds(), "later")
		if got := <-l.poll("1", 1, 0); len(got) != 1 {
			l.t.Errorf("got %d leases, want 1", len(got))
		}
	})
}
