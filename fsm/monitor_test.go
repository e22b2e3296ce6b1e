package fsm

import (
	"maps"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// monitoredLog returns a random log at a level, in which every create and about half of the label changes set MonitorLabel.
func monitoredLog(seed uint64, level uint32) []*storagev1.Entry {
	r := newRecorder(seed, level)
	r.play(400)
	labels := []*storagev1.KeyValue{{Key: rows.MonitorLabel, Value: "1h"}}
	for i, e := range r.log {
		for _, c := range e.Commands {
			c.CountUsage = nil // it was counted in rows without these labels
			for _, item := range c.CreateJobs.GetItems() {
				item.Labels = labels
			}
			if u := c.UpdateJob; u != nil && !slices.Contains(u.Fields, "labels") {
				u.Fields, u.Labels = append(u.Fields, "labels"), labels[:i%2]
			}
		}
	}
	return r.log
}

// storedMonitors returns the monitor rows, and the jobs that should have one.
func storedMonitors(s *memState) (page map[keys.JobRef]rows.Monitor, labelled map[keys.JobRef]uint64) {
	page, labelled = map[keys.JobRef]rows.Monitor{}, map[keys.JobRef]uint64{}
	s.Scan([]byte{keys.KindMonitor}, []byte{keys.KindMonitor + 1}, func(key, value []byte) bool {
		tenant, jobID, _ := keys.ParseJob(key, keys.KindMonitor)
		page[keys.JobRef{Tenant: tenant, JobID: jobID}], _ = rows.DecodeMonitor(value)
		return true
	})
	s.Scan([]byte{keys.KindJob}, []byte{keys.KindJob + 1}, func(key, value []byte) bool {
		tenant, jobID, _ := keys.ParseJob(key, keys.KindJob)
		j := &storagev1.Job{}
		rows.MustDecode(key, value, j.UnmarshalVT)
		if _, ok := rows.MonitorValue(j.Labels); ok && j.State != storagev1.JobState_JOB_STATE_DELETED && !series.IsOneShot(j) {
			labelled[keys.JobRef{Tenant: tenant, JobID: jobID}] = j.Incarnation
		}
		return true
	})
	return page, labelled
}

func TestExactlyTheLabelledRecurringJobsHaveTheirLastSuccessRecorded(t *testing.T) {
	successes := 0
	for seed := range uint64(8) {
		s, want := newMemState(), map[keys.JobRef]rows.Monitor{}
		m := Open(1, s)
		for i, e := range monitoredLog(seed, bound.MaxLevel) {
			if i%7 == 0 {
				m = Open(1, s)
			}
			offset := m.Meta().EventOffset
			m.Apply(s, uint64(i+1), e)
			page, labelled := storedMonitors(s)
			maps.DeleteFunc(want, func(name keys.JobRef, m rows.Monitor) bool { return labelled[name] != m.Incarnation })
			for name, incarnation := range labelled {
				// One entry can remove the label and add it again.
				if _, ok := want[name]; !ok || page[name].SinceMS == m.Meta().ClockMs && want[name].SinceMS != m.Meta().ClockMs {
					want[name] = rows.Monitor{Incarnation: incarnation, SinceMS: m.Meta().ClockMs}
				}
			}
			query.Events(s, offset, func(_ uint64, r *storagev1.EventRecord) bool {
				for _, ev := range r.Events {
					name := keys.JobRef{Tenant: ev.Tenant, JobID: ev.JobId}
					if w := want[name]; ev.Type == storagev1.EventType_EVENT_TYPE_SUCCEEDED && ev.Incarnation == w.Incarnation &&
						ev.Kind != storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL && ev.Kind != storagev1.ExecutionKind_EXECUTION_KIND_STEP {
						w.LastSuccessMS, successes = r.AtMs, successes+1
						want[name] = w
					}
				}
				return true
			})
			if !maps.Equal(page, want) {
				t.Fatalf("seed %d, entry %d: the rows are %v, want %v", seed, i, page, want)
			}
		}
		checkInvariants(t, s)
	}
	if successes == 0 {
		t.Fatal("no monitored job succeeded")
	}
}

func TestTheMonitorLabelHasNoEffectAtLevel1(t *testing.T) {
	s := newMemState()
	m := Open(1, s)
	for i, e := range monitoredLog(1, 1) {
		m.Apply(s, uint64(i+1), e)
		if rows, _ := storedMonitors(s); len(rows) > 0 {
			t.Fatalf("entry %d wrote %v", i, rows)
		}
	}
}

func TestMonitorRowsMoveWithTheirJobsWhenShardsAreSplit(t *testing.T) {
	c := newTestCluster(1, 1)
	source := c.shardOf("t", "a")
	for i, e := range monitoredLog(1, bound.MaxLevel) {
		source.m.Apply(source.s, uint64(i+1), e)
	}
	want, _ := storedMonitors(source.s)
	targets, err := c.partition(3, uint64(c.nowMS())*1000)
	if err != nil || len(want) == 0 {
		t.Fatalf("%d rows to move: %v", len(want), err)
	}
	got := map[keys.JobRef]rows.Monitor{}
	for _, s := range targets {
		rows, labelled := storedMonitors(s)
		if len(rows) != len(labelled) {
			t.Errorf("a shard has rows %v for jobs %v", rows, labelled)
		}
		maps.Copy(got, rows)
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestActivitiesAgreeWithTheShardsTotals(t *testing.T) {
	s := newMemState()
	m := Open(1, s)
	r := newRecorder(2, bound.MaxLevel)
	r.play(400)
	var got Totals
	for i, e := range r.log {
		offset := m.Meta().EventOffset
		_, effects := m.Apply(s, uint64(i+1), e)
		query.Events(s, offset, func(_ uint64, record *storagev1.EventRecord) bool {
			for _, ev := range record.Events {
				if isSuccessOfRun(ev) {
					got.Succeeded++
				}
			}
			return true
		})
		for _, a := range effects.Activities {
			switch {
			case a.Tenant == "" || a.Queue == "":
				t.Fatalf("entry %d: %+v", i, a)
			case a.Kind == result.FirstAttemptStarted || a.Kind == result.OtherAttemptStarted:
				got.Claimed++
			case a.Kind == result.DeadLettered:
				got.DeadFailed++
			case a.Outcome == storagev1.Outcome_OUTCOME_SUCCEEDED:
				got.Succeeded++
			case a.Outcome == storagev1.Outcome_OUTCOME_LOST:
				got.Lost++
			}
		}
	}
	all := m.Totals()
	want := Totals{Claimed: all.Claimed, DeadFailed: all.DeadFailed + all.DeadPoisoned, Succeeded: all.Succeeded, Lost: all.Lost}
	if got != want || want.Succeeded == 0 {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
