package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// longHistory is a shard with the job "mine". It counts the steps of a storage engine: point reads, seeks, rows, and the deleted rows
// that a scan passes.
type longHistory struct {
	state   *memState
	meta    *storagev1.Meta
	deleted []string
	steps   int
	// runs are the job's executions, in the order in which they were added.
	runs []timed
}

func newLongHistory() *longHistory {
	h := &longHistory{state: newMemState(), meta: &storagev1.Meta{Level: bound.MaxLevel, ClockMs: epochMS + bound.DayMS}}
	j := &storagev1.Job{
		Version: 1, Incarnation: 1, State: storagev1.JobState_JOB_STATE_EXHAUSTED, CreatedMs: epochMS, Triggered: true,
		Schedule: &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 1000, AnchorMs: epochMS, EndMs: epochMS}},
		Template: &storagev1.Template{Queue: "q"}, WatermarkMs: h.meta.ClockMs,
	}
	h.state.Set(keys.Job("t", "mine"), rows.MustEncode(j.MarshalVT()))
	return h
}

// add stores n executions of a job, which are intervalMS apart.
func (h *longHistory) add(jobID string, state storagev1.ExecutionState, n int, intervalMS int64) (rowKeys []string) {
	for i := range int64(n) {
		e := &storagev1.Execution{
			Tenant: "t", JobId: jobID, Incarnation: 1, Kind: storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER, State: state,
			NominalMs: epochMS + i*intervalMS, Discriminator: fmt.Sprintf("%d-%05d", state, i), Template: &storagev1.Template{Queue: "q"},
		}
		id := keys.IdentityOf(e)
		key := keys.Ended(keys.ExpiryBucket(e.NominalMs, bound.DayMS), &id, keys.CharTrigger)
		switch state {
		case storagev1.ExecutionState_EXECUTION_STATE_DEAD:
			key = keys.OfExecution(keys.KindDead, &id)
		case storagev1.ExecutionState_EXECUTION_STATE_READY:
			key, h.meta.Ready = keys.Ready(e), h.meta.Ready+1
		case storagev1.ExecutionState_EXECUTION_STATE_LEASED:
			h.meta.Fencing, h.meta.Leased = h.meta.Fencing+1, h.meta.Leased+1
			key = keys.Leased(h.meta.Fencing)
		default:
		}
		h.state.Set(key, rows.MustEncode(e.MarshalVT()))
		if rowKeys = append(rowKeys, string(key)); jobID == "mine" {
			h.runs = append(h.runs, timed{e.NominalMs, keys.ExecutionID(e)})
		}
	}
	h.state.Set(keys.Meta(), rows.MustEncode(h.meta.MarshalVT()))
	return rowKeys
}

// finishOthers leaves the deleted ready and leased rows of n executions of another job.
func (h *longHistory) finishOthers(n int) {
	other := newLongHistory()
	h.deleted = slices.Concat(
		other.add("other", storagev1.ExecutionState_EXECUTION_STATE_READY, n, 1),
		other.add("other", storagev1.ExecutionState_EXECUTION_STATE_LEASED, n, 1))
	slices.Sort(h.deleted)
	h.meta.Fencing = other.meta.Fencing
	h.state.Set(keys.Meta(), rows.MustEncode(h.meta.MarshalVT()))
}

func (h *longHistory) Get(key []byte) ([]byte, bool) {
	h.steps++
	return h.state.Get(key)
}

func (h *longHistory) Scan(start, end []byte, fn func(key, value []byte) bool) {
	reached := string(end)
	h.state.Scan(start, end, func(key, value []byte) bool {
		h.steps++
		more := fn(key, value)
		if !more {
			reached = string(key)
		}
		return more
	})
	first, _ := slices.BinarySearch(h.deleted, string(start))
	last, _ := slices.BinarySearch(h.deleted, reached)
	h.steps += 1 + max(last-first, 0)
}

func (h *longHistory) page(where *storagev1.Selection, cursor []byte, limit int) ([]timed, []byte) {
	return historyItems(query.ReadSelectedHistory(h, keys.JobRef{Tenant: "t", JobID: "mine"}, where, true, cursor, limit))
}

// stepsOf reads all pages, expects the given runs, and returns the steps.
func (h *longHistory) stepsOf(t *testing.T, where *storagev1.Selection, limit int, want []timed) int {
	t.Helper()
	h.steps = 0
	expectNewestFirst(t, "the history", want, limit, func(cursor []byte) ([]timed, []byte) { return h.page(where, cursor, limit) })
	return h.steps
}

func TestAHistoryOfFailuresDoesNotReadSuccessfulRuns(t *testing.T) {
	h := newLongHistory()
	h.add("mine", storagev1.ExecutionState_EXECUTION_STATE_DEAD, 3, bound.MinuteMS)
	h.add("mine", storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED, 5000, 1000)
	if steps := h.stepsOf(t, &storagev1.Selection{Tenant: "t", Failing: true}, 50, h.runs[:3]); steps > 30 {
		t.Errorf("%d steps found 3 failures", steps)
	}
}

func TestANewestFirstHistoryReadsEachRunAboutOnce(t *testing.T) {
	const runs = 3000
	for _, state := range []storagev1.ExecutionState{
		storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED, storagev1.ExecutionState_EXECUTION_STATE_READY,
	} {
		for _, intervalMS := range []int64{0, 1, 20_000} {
			h := newLongHistory()
			h.add("mine", state, runs, intervalMS)
			most := 2 * runs
			if state == storagev1.ExecutionState_EXECUTION_STATE_READY { // each takes a seek and two rows
				most *= 3
			}
			if steps := h.stepsOf(t, nil, 1000, h.runs); steps > most {
				t.Errorf("%v, %d ms apart: %d steps for all runs", state, intervalMS, steps)
			}
			if steps := h.stepsOf(t, &storagev1.Selection{Tenant: "t", Queue: "another"}, 20, nil); steps > most {
				t.Errorf("%v, %d ms apart: %d steps for a filter that matches no run", state, intervalMS, steps)
			}
		}
	}
}

func TestALongHistoryIsReadInBoundedPages(t *testing.T) {
	h := newLongHistory()
	h.add("mine", storagev1.ExecutionState_EXECUTION_STATE_CANCELLED, 2, 1000)
	h.add("mine", storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED, 30_000, 1000)
	if page, _ := h.page(nil, nil, 20); len(page) != 20 || h.steps > 2000 {
		t.Errorf("%d steps found the latest %d runs", h.steps, len(page))
	}
	h.steps = 0
	if page, _ := h.page(&storagev1.Selection{Tenant: "t", Queue: "another"}, nil, 20); len(page) > 0 || h.steps > 25_000 {
		t.Errorf("a page that found %d runs took %d steps", len(page), h.steps)
	}
	if steps := h.stepsOf(t, selectState("t", storagev1.ExecutionState_EXECUTION_STATE_CANCELLED), 20, h.runs[:2]); steps > 40_000 {
		t.Errorf("%d steps found the oldest two runs", steps)
	}
}

func TestAHistoryDoesNotStepOverTheFinishedWorkOfOtherJobs(t *testing.T) {
	const others = 5000
	h := newLongHistory()
	h.add("mine", storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED, 1000, 1000)
	alone := h.stepsOf(t, nil, 1000, h.runs)
	h.finishOthers(others)
	h.steps = 0
	query.ReadHistory(h, "t", "mine", nil, 1)
	query.ListExecutions(h, &storagev1.Selection{Tenant: "t", JobId: "mine"}, nil, 1, 100)
	view, _ := query.GetJob(h, "t", "mine")
	if query.ReadCurrentRuns(h, &view, h.meta.ClockMs); h.steps > 500 {
		t.Errorf("%d steps found the first and the current runs in an idle shard", h.steps)
	}
	h.add("other", storagev1.ExecutionState_EXECUTION_STATE_LEASED, 10, 1)
	if steps := h.stepsOf(t, nil, 1000, h.runs); steps > alone+50 {
		t.Errorf("%d steps beside leases, and %d alone", steps, alone)
	}
	// Ready rows have no index by job, so the search for their streams passes the deleted ones once.
	h.add("zebra", storagev1.ExecutionState_EXECUTION_STATE_READY, 1, 1)
	if steps := h.stepsOf(t, nil, 1000, h.runs); steps > alone+50+2*others {
		t.Errorf("%d steps beside a backlog, and %d alone", steps, alone)
	}
}
