package reads

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// Package rpc tests the queries through their handlers. These tests cover what cannot be seen there.

type memoryState map[string][]byte

func (m memoryState) Get(key []byte) ([]byte, bool) { return m[string(key)], m[string(key)] != nil }

func (m memoryState) Scan(start, end []byte, fn func(key, value []byte) bool) {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if key >= string(start) && (end == nil || key < string(end)) && !fn([]byte(key), m[key]) {
			return
		}
	}
}

// sameRows is a cluster whose shards all have the same rows.
type sameRows struct {
	*shard.LiveMap
	rows memoryState
}

func (s sameRows) View(_ context.Context, _ uint32, _ bool, fn func(rows.Reader) error) error {
	return fn(s.rows)
}

// A long queue is not counted to its end, and a shard that has read enough stops at the end of a queue.
func TestCountingOfQueuesIsBounded(t *testing.T) {
	const startMS = 1_000_000
	rows := memoryState{}
	put := func(queue string, n int) {
		for i := range n {
			e := &storagev1.Execution{
				Tenant: "default", JobId: fmt.Sprint(i), NominalMs: startMS, ReadyMs: startMS + int64(i%7) + 1,
				Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, State: storagev1.ExecutionState_EXECUTION_STATE_READY,
				Template: &storagev1.Template{Queue: queue},
			}
			rows[string(keys.Ready(e))], _ = e.MarshalVT()
		}
	}
	most := readyLimitsFor(16, false)
	put("exact", maxReadyCounted)
	put("long", maxReadyCounted+1)
	queues, more := countReadyByQueue(rows, "", 10, most)
	if want := []readyCount{
		{name: "exact", ready: maxReadyCounted, oldestMS: startMS + 1},
		{name: "long", ready: maxReadyCounted, more: true, oldestMS: startMS + 1},
	}; more || !slices.Equal(queues, want) {
		t.Errorf("counted %+v, %v", queues, more)
	}
	if queues, more := countReadyByQueue(rows, "exact", 10, most); more || len(queues) != 1 || queues[0].name != "long" {
		t.Errorf("behind the first: %+v, %v", queues, more)
	}
	if queues, more := countReadyByQueue(rows, "", 1, most); !more || len(queues) != 1 || queues[0].name != "exact" {
		t.Errorf("the first: %+v, %v", queues, more)
	}
	full := maxRowsPerPage / maxReadyCounted
	for i := range full + 5 {
		put(fmt.Sprintf("q%02d", i), maxReadyCounted)
	}
	if queues, more := countReadyByQueue(rows, "long", 1000, most); !more || len(queues) != full {
		t.Errorf("of %d long queues %d were counted, %v", full+5, len(queues), more)
	}
}

func TestDeadLettersBeyondTheTrackedGroupsAreStillCounted(t *testing.T) {
	tally := newDeadTally(false)
	for i := range maxTrackedGroups + 1 {
		e := &storagev1.Execution{Template: &storagev1.Template{Queue: "q"}}
		tally.add(e, filters.Failure{Error: strings.Repeat("x", i), AtMS: 1, Source: e}, false)
	}
	if len(tally.groups) != maxTrackedGroups || len(tally.largest()) != maxListedGroups || tally.count != maxTrackedGroups+1 {
		t.Errorf("%d groups are tracked and %d listed, with %d dead letters", len(tally.groups), len(tally.largest()), tally.count)
	}
}

func TestUnfinishedLoadCountsAreBoundedAndEndWithTheirShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := sameRows{shard.NewLiveMap(shard.EvenMap(1, 1)), memoryState{}}
		for i := range 10 {
			s.rows[string(keys.Job("a", fmt.Sprint(i)))], _ = (&storagev1.Job{Schedule: &storagev1.Schedule{AtMs: 1}}).MarshalVT()
		}
		counter := NewLoadCounter(s, schedule.Builtin(), LoadBudget{MinProbe: 1})
		q := LoadQuery{Tenant: "a", WidthMS: minuteMS}
		for range maxLoadCounts + 1 {
			q.HorizonMS += minuteMS
			if _, err := counter.Count(t.Context(), q, 1); err != nil {
				t.Fatal(err)
			}
		}
		if len(counter.counts) != maxLoadCounts {
			t.Errorf("%d counts are kept", len(counter.counts))
		}
		s.Publish(shard.EvenMap(2, 2, 3))
		if res, err := counter.Count(t.Context(), q, 1); err != nil || res.TotalShards != 2 {
			t.Errorf("with a new map: %v, %v", res, err)
		}
	})
}

// onlyFirstShard is a cluster in which only shard 1 can be read.
type onlyFirstShard struct{ sameRows }

func (s onlyFirstShard) View(ctx context.Context, id uint32, stale bool, fn func(rows.Reader) error) error {
	if id != 1 {
		return &shard.Unavailable{Reason: "no leader"}
	}
	return s.sameRows.View(ctx, id, stale, fn)
}

func TestTheSearchForAnExecutionElsewhereEndsAtTheFirst(t *testing.T) {
	job := &storagev1.Job{
		Incarnation: 1, Version: 2, Triggered: true, State: storagev1.JobState_JOB_STATE_ACTIVE, Template: &storagev1.Template{Queue: "own"},
	}
	e := &storagev1.Execution{
		Tenant: "a", JobId: "b", Incarnation: 1, NominalMs: 1, ReadyMs: 1, Template: &storagev1.Template{Queue: "other"},
		Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, State: storagev1.ExecutionState_EXECUTION_STATE_READY,
	}
	rows := memoryState{}
	rows[string(keys.Job("a", "b"))], _ = job.MarshalVT()
	rows[string(keys.Ready(e))], _ = e.MarshalVT()
	s := onlyFirstShard{sameRows{shard.NewLiveMap(shard.EvenMap(1, 1, 2)), rows}}
	for _, isElsewhere := range []bool{true, false} {
		found, err := HasExecutionElsewhere(t.Context(), s, &storagev1.Selection{Tenant: "a", Queue: "own"}, func(string) bool { return isElsewhere })
		if found != isElsewhere || (err == nil) != isElsewhere {
			t.Errorf("with an execution elsewhere: %t; got %t, %v", isElsewhere, found, err)
		}
	}
}

func TestALostJournalDoesNotLoadAsAnEmptyOne(t *testing.T) {
	s := sameRows{shard.NewLiveMap(shard.EvenMap(1, 1)), memoryState{}}
	e := &storagev1.Execution{Tenant: "a", JobId: "order", Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, Fencing: 1, HasJournal: true}
	s.rows[string(keys.Leased(e.Fencing))], _ = e.MarshalVT()
	if _, _, err := LoadJournal(t.Context(), s, keys.IdentityOf(e), e.Fencing, Paging{Limit: 1}); !strings.Contains(fmt.Sprint(err), "are lost") {
		t.Errorf("got %v, want a refusal that names the loss", err)
	}
}
