package shard

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// cluster is a node's view of a cluster in which shard 1 has become 2 and 3, and then 3 has become 4 and 5. It is also the clock.
type cluster struct {
	*Regrouper
	live *LiveMap
	// final reaches the node at mapAt, and its shards have leaders from leadersAt.
	final                     *Map
	elapsed, mapAt, leadersAt time.Duration
	// fixed replaces the outcomes of a shard.
	fixed   map[uint32]Outcome
	applied []Command
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{final: EvenMap(1, 1)}
	c.live = NewLiveMap(c.final)
	c.Regrouper = NewRegrouper(c.live, c)
	for _, s := range []Split{{Parent: 1, Heir: 2, Other: 3, Pivot: 2048, Version: 2}, {Parent: 3, Heir: 4, Other: 5, Pivot: 3072, Version: 3}} {
		var err error
		if c.final, err = c.final.Apply(s); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func (c *cluster) Now() time.Time { return time.Unix(0, 0).Add(c.elapsed) }

func (c *cluster) Sleep(ctx context.Context, d time.Duration) error {
	if c.elapsed += d; c.elapsed >= c.mapAt {
		c.live.Publish(c.final)
	}
	return ctx.Err()
}

// send gives each item its slot as the result's version.
func (c *cluster) send(_ context.Context, cmds []Command) []Outcome {
	return each(cmds, func(cmd Command) (out Outcome) {
		if fixed, ok := c.fixed[cmd.Shard]; ok {
			c.live.Publish(c.final)
			return fixed
		}
		if s, ok := c.final.SplitOf(cmd.Shard); ok {
			return Outcome{Result: result.Result{Refusal: &result.Refusal{Code: result.Sealed, Version: s.Version}}}
		}
		if c.elapsed < c.leadersAt {
			return Outcome{Err: &Unavailable{Reason: "no leader"}}
		}
		c.applied = append(c.applied, cmd)
		out.Result.Items = each(slotsOf(cmd.Command), func(slot uint16) result.Item { return result.Item{Version: uint64(slot)} })
		return out
	})
}

// jobsIn returns the id of a different job for each of the shards.
func (c *cluster) jobsIn(shards ...uint32) (ids []string) {
	for i := 0; len(ids) < len(shards); i++ {
		if id := fmt.Sprint("job", i); c.final.ShardOf("acme", id) == shards[len(ids)] {
			ids = append(ids, id)
		}
	}
	return ids
}

func create(jobs []string) *storagev1.Command {
	items := each(jobs, func(id string) *storagev1.CreateJob { return &storagev1.CreateJob{Tenant: "acme", JobId: id} })
	return &storagev1.Command{RequestId: "r", Actor: "a", CreateJobs: &storagev1.CreateJobs{Items: items}}
}

func executionOf(job string) string {
	return keys.ExecutionID(&storagev1.Execution{Tenant: "acme", JobId: job, Incarnation: 1, Kind: 1, NominalMs: 1})
}

// batches returns every kind of batch for the jobs.
func batches(jobs ...string) []*storagev1.Command {
	ids := each(jobs, executionOf)
	return []*storagev1.Command{
		create(jobs),
		{UndeleteJobs: &storagev1.UndeleteJobs{Items: each(jobs, func(id string) *storagev1.SavedJob { return &storagev1.SavedJob{Tenant: "acme", JobId: id} })}},
		{Heartbeats: &storagev1.Heartbeats{Items: each(ids, func(id string) *storagev1.Heartbeat { return &storagev1.Heartbeat{ExecutionId: id} })}},
		{Completions: &storagev1.Completions{Items: each(ids, func(id string) *storagev1.Completion { return &storagev1.Completion{ExecutionId: id} })}},
		{RequeueDead: &storagev1.RequeueDead{ExecutionIds: ids, RequestId: "r"}},
		{PurgeDead: &storagev1.PurgeDead{ExecutionIds: ids, RequestId: "r"}},
	}
}

func TestABatchIsDividedAcrossTwoSplitsAndItsResultsKeepTheirOrder(t *testing.T) {
	jobs := newCluster(t).jobsIn(5, 2, 4, 2, 5)
	want := each(jobs, func(id string) result.Item { return result.Item{Version: uint64(keys.Slot("acme", id))} })
	parts := map[uint32][]*storagev1.Command{2: batches(jobs[1], jobs[3]), 4: batches(jobs[2]), 5: batches(jobs[0], jobs[4])}
	for kind, cmd := range batches(jobs...) {
		c := newCluster(t)
		res, err := c.Do(t.Context(), 1, cmd, c.send)
		if err != nil || !slices.Equal(res.Items, want) || len(c.applied) != 3 || !proto.Equal(cmd, batches(jobs...)[kind]) {
			t.Errorf("%v: got %v from %d parts; error: %v", cmd, res.Items, len(c.applied), err)
		}
		for _, part := range c.applied {
			if !proto.Equal(part.Command, parts[part.Shard][kind]) {
				t.Errorf("shard %d received %v", part.Shard, part.Command)
			}
		}
	}
}

// The commands are found by reflection, so that a new one cannot be forgotten.
func TestEveryCommandAboutOneJobFollowsIt(t *testing.T) {
	job := newCluster(t).jobsIn(4)[0]
	cmds := []*storagev1.Command{{PutJob: &storagev1.PutJob{Job: &storagev1.CreateJob{Tenant: "acme", JobId: job}}}}
	fields := cmds[0].ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		cmd, field := &storagev1.Command{}, fields.Get(i)
		if field.Message() == nil {
			continue
		}
		for name, value := range map[protoreflect.Name]string{"tenant": "acme", "job_id": job, "execution_id": executionOf(job)} {
			if f := field.Message().Fields().ByName(name); f != nil {
				cmd.ProtoReflect().Mutable(field).Message().Set(f, protoreflect.ValueOfString(value))
				if name != "tenant" {
					cmds = append(cmds, cmd)
				}
			}
		}
	}
	for _, cmd := range cmds {
		c := newCluster(t)
		_, err := c.Do(t.Context(), 1, cmd, c.send)
		if err != nil || len(c.applied) != 1 || c.applied[0].Shard != 4 || c.applied[0].Command != cmd {
			t.Errorf("%v: applied %v; error: %v", cmd, c.applied, err)
		}
	}
}

func TestACommandAboutAWholeShardIsLeftToItsCaller(t *testing.T) {
	c, step := newCluster(t), &storagev1.Command{StepTask: &storagev1.StepTask{}}
	got := c.DoAll(t.Context(), []Command{{Shard: 1, Command: step}, {Shard: 2, Command: step}, {Shard: 1, Command: create(c.jobsIn(2, 4))}}, c.send)
	if !IsRetired(got[0].Err) || got[1].Err != nil || len(got[2].Result.Items) != 2 || len(c.applied) != 3 {
		t.Errorf("outcomes %v after %d commands", got, len(c.applied))
	}
}

func TestTheWaitsForTheMapAndForLeadersAreBounded(t *testing.T) {
	for _, want := range []struct {
		mapAt, leadersAt time.Duration
		ok               bool
	}{{mapWait, mapWait + leaderWait, true}, {mapWait + 1, 0, false}, {pause, pause + leaderWait + 1, false}} {
		c := newCluster(t)
		c.mapAt, c.leadersAt = want.mapAt, want.leadersAt
		_, err := c.Do(t.Context(), 1, create(c.jobsIn(2, 4)), c.send)
		if (err == nil) != want.ok || NothingDone(err) == want.ok || IsRetired(err) {
			t.Errorf("%+v: error %v", want, err)
		}
	}
}

func TestChildrenOfSplitsBeforeTheStartAreNotWaitedFor(t *testing.T) {
	c := newCluster(t)
	c.leadersAt = time.Second
	c.live.Publish(c.final)
	if _, err := NewRegrouper(c.live, c).Do(t.Context(), 2, create(c.jobsIn(2)), c.send); err == nil || c.elapsed != 0 {
		t.Errorf("error %v after %v", err, c.elapsed)
	}
}

func TestAFailureSaysWhetherAnyPartMayHaveBeenApplied(t *testing.T) {
	type outcomes = map[uint32]Outcome
	down, lost := Outcome{Err: &Unavailable{}}, Outcome{Err: &Unavailable{Ambiguous: true}}
	full, refused := Outcome{Err: &Overloaded{}}, Outcome{Result: result.Result{Refusal: &result.Refusal{Code: result.Aborted}}}
	for name, want := range map[string]struct {
		fixed   outcomes
		outcome string
		applied int
	}{
		"deleted parent":           {outcomes{1: down}, "ok", 2},
		"ambiguous parent":         {outcomes{1: lost}, "ambiguous", 0},
		"one child down":           {outcomes{2: down}, "ambiguous", 1},
		"one child overloaded":     {outcomes{4: full}, "ambiguous", 1},
		"overloaded and ambiguous": {outcomes{2: full, 4: lost}, "ambiguous", 0},
		"overloaded and down":      {outcomes{2: full, 4: down}, "no effect", 0},
		"one child refuses":        {outcomes{4: refused}, "second item refused", 1},
		"both children refuse":     {outcomes{2: refused, 4: refused}, "refused", 0},
	} {
		c := newCluster(t)
		c.fixed = want.fixed
		res, err := c.Do(t.Context(), 1, create(c.jobsIn(2, 4)), c.send)
		got := "ok"
		switch {
		case NothingDone(err):
			got = "no effect"
		case errors.As(err, new(*Unavailable)):
			got = "ambiguous"
		case res.Refusal != nil:
			got = "refused"
		case res.Items[0].Refusal == nil && res.Items[1].Refusal != nil:
			got = "second item refused"
		}
		if got != want.outcome || len(c.applied) != want.applied {
			t.Errorf("%s: %s with %d parts applied, want %s with %d", name, got, len(c.applied), want.outcome, want.applied)
		}
	}
}

func TestAViewOfAParentFailsOnceTheNodeHasTheNewMap(t *testing.T) {
	for name, open := range map[string]func(*cluster, func(rows.Reader) error) error{
		"sealed": func(*cluster, func(rows.Reader) error) error { return &Retired{Shard: 1, Version: 2} },
		"deleted just before the snapshot": func(c *cluster, fn func(rows.Reader) error) error {
			c.live.Publish(c.final)
			return fn(nil)
		},
	} {
		c := newCluster(t)
		err := c.View(t.Context(), 1, func(fn func(rows.Reader) error) error { return open(c, fn) }, func(rows.Reader) error { return nil })
		if !IsRetired(err) || c.live.Current() != c.final {
			t.Errorf("%s: error %v at map version %d", name, err, c.live.Current().Version())
		}
	}
}

func TestAViewWaitsForAChildAndReadsItOnce(t *testing.T) {
	c, reads := newCluster(t), 0
	c.live.Publish(c.final)
	err := c.View(t.Context(), 2, func(fn func(rows.Reader) error) error {
		if c.elapsed < time.Second {
			return &Unavailable{Reason: "no leader"}
		}
		return fn(nil)
	}, func(rows.Reader) error {
		reads++
		return &Unavailable{Reason: "connection lost"}
	})
	if err == nil || reads != 1 {
		t.Errorf("%d reads; error: %v", reads, err)
	}
}

func TestAnUnknownOutcomeWrapsTheErrorOfAnEndedContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := newCluster(t).Do(ctx, 4, &storagev1.Command{}, func(context.Context, []Command) []Outcome {
		cancel()
		return []Outcome{{Err: &Unavailable{Ambiguous: true}}}
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
