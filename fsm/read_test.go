package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// pages collects what a paged read returns with small pages, and fails when one does not get on.
func pages[T any](t *testing.T, read func(cursor []byte) ([]T, []byte)) (all []T) {
	t.Helper()
	var cursor []byte
	for range 100_000 {
		page, next := read(cursor)
		all = append(all, page...)
		if next == nil {
			return all
		}
		if slices.Compare(cursor, next) >= 0 {
			t.Fatalf("cursor went from %q to %q", cursor, next)
		}
		cursor = next
	}
	t.Fatal("no end")
	return nil
}

// TestPages: small pages, even of a budget of one row, add up to the one large page.
func TestPages(t *testing.T) {
	r := recordLog(5, 300)
	const huge = 1 << 20
	tenant := &storagev1.Selection{Tenant: "t"}
	for _, f := range []query.JobQuery{
		{Where: tenant}, {Where: &storagev1.Selection{Tenant: "t-1"}}, {Where: &storagev1.Selection{Tenant: "t", IdPrefix: "job-1"}},
		{Where: &storagev1.Selection{Tenant: "t", Queue: "q1"}},
		{Where: tenant, State: storagev1.JobState_JOB_STATE_EXHAUSTED}, {Where: tenant, State: storagev1.JobState_JOB_STATE_DELETED},
		{Where: &storagev1.Selection{Tenant: "t", Labels: []*storagev1.LabelSelector{{Key: "k", Value: "v"}}}},
		{Where: &storagev1.Selection{Tenant: "t", Labels: []*storagev1.LabelSelector{{Key: "other", AnyValue: true}}}},
	} {
		whole, next := query.ListJobs(r.s, f, nil, huge, huge)
		if next != nil {
			t.Fatalf("%+v: a cursor behind the last row", f)
		}
		want := jobIDs(whole)
		for _, limit := range []int{1, 3} {
			got := jobIDs(pages(t, func(c []byte) ([]query.JobView, []byte) { return query.ListJobs(r.s, f, c, limit, limit*2-1) }))
			if !slices.Equal(got, want) {
				t.Errorf("%+v in pages of %d: %v, want %v", f, limit, got, want)
			}
		}
	}
	selections := []*storagev1.Selection{
		{}, tenant, {Tenant: "t", JobId: "job-1"}, {Queue: "q0"}, {Tenant: "t", Queue: "q0"},
		{Kind: storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER}, {Kind: storagev1.ExecutionKind_EXECUTION_KIND_STEP},
	}
	for state := range storagev1.ExecutionState_name {
		states := []storagev1.ExecutionState{storagev1.ExecutionState(state)}
		selections = append(selections, &storagev1.Selection{States: states}, &storagev1.Selection{Tenant: "t", States: states})
	}
	for _, f := range selections {
		want := r.matching(f)
		got := executionIDs(pages(t, func(c []byte) ([]*storagev1.Execution, []byte) { return query.ListExecutions(r.s, f, c, 2, 3) }))
		slices.Sort(got)
		if !slices.Equal(got, want) {
			t.Errorf("%+v: %v\nwant %v", f, got, want)
		}
	}
}

// selectState selects a tenant's executions in one state. An empty tenant means all.
func selectState(tenant string, state storagev1.ExecutionState) *storagev1.Selection {
	return &storagev1.Selection{Tenant: tenant, States: []storagev1.ExecutionState{state}}
}

// matching lists the executions that a filter matches by looking at every row.
func (r *recorder) matching(f *storagev1.Selection) []string {
	var ids []string
	for _, k := range r.s.keys {
		if k[0] == keys.KindStep && f.Kind != storagev1.ExecutionKind_EXECUTION_KIND_STEP {
			continue // steps that have ended are listed only on request
		}
		if e := rows.ExecutionAt(r.s, []byte(k)); e != nil && filters.Selects(r.s, f, e) {
			ids = append(ids, keys.ExecutionID(e))
		}
	}
	slices.Sort(ids)
	return ids
}

func jobIDs(views []query.JobView) []string {
	ids := make([]string, len(views))
	for i := range views {
		ids[i] = views[i].JobID
	}
	return ids
}

func executionIDs(list []*storagev1.Execution) []string {
	ids := make([]string, len(list))
	for i, e := range list {
		ids[i] = keys.ExecutionID(e)
	}
	return ids
}

// TestHistoryPages: the pages of a job's history hold each item once.
func TestHistoryPages(t *testing.T) {
	logs := []*recorder{recordLog(6, 600), recordLog(7, 600), recordLog(8, 600)}
	items := 0
	for i := range 30 * len(logs) {
		r, job := logs[i/30], fmt.Sprintf("job-%d", i%30)
		whole := query.ReadHistory(r.s, "t", job, nil, 1<<20)
		want := slices.Concat(executionIDs(whole.Executions), executionIDs(whole.Late))
		var got, late []string
		verdicts := 0
		pages(t, func(c []byte) ([]int, []byte) {
			h := query.ReadHistory(r.s, "t", job, c, 2)
			got, late = append(got, executionIDs(h.Executions)...), append(late, executionIDs(h.Late)...)
			verdicts += len(h.Verdicts)
			return nil, h.Next
		})
		if !slices.Equal(slices.Concat(got, late), want) || verdicts != len(whole.Verdicts) {
			t.Errorf("%s: %v %v, %d verdicts; want %v, %d", job, got, late, verdicts, want, len(whole.Verdicts))
		}
		items += len(want) + verdicts
	}
	if items < 30 {
		t.Fatalf("only %d items: the log is too poor", items)
	}
}

// TestScans: what a new leader reads at takeover are the rows, in their order.
func TestScans(t *testing.T) {
	r := recordLog(7, 300)
	meta := rows.ReadMeta(r.s)
	var timers, oneShots uint64
	first, last := int64(0), int64(0)
	query.ScanTimers(r.s, 0, bound.MaxInstantMS, func(ref rows.TimerRef) bool {
		if timers == 0 {
			first = ref.AtMS
		}
		if ref.AtMS < last {
			t.Fatalf("timer at %d behind one at %d", ref.AtMS, last)
		}
		last = ref.AtMS
		timers++
		if ref.Kind == keys.TimerOneShot {
			oneShots++
			if ref.Queue == "" {
				t.Fatal("a one-shot's timer without its queue")
			}
		}
		return true
	})
	if at, ok := query.FirstTimer(r.s); !ok || at != first {
		t.Errorf("the first timer is at %d, %v; want %d", at, ok, first)
	}
	var early uint64
	query.ScanTimers(r.s, 0, last, func(rows.TimerRef) bool { early++; return true })
	if oneShots != meta.Waiting || early >= timers || timers == 0 {
		t.Fatalf("%d timers, %d before the last, %d one-shots of %d", timers, early, oneShots, meta.Waiting)
	}
	var ready, leases uint64
	query.ScanReady(r.s, nil, nil, func(ref result.ReadyRef) bool {
		value, ok := r.s.Get(ref.Key)
		if !ok {
			t.Fatalf("no row at %q", ref.Key)
		}
		e := rows.DecodeExecution(ref.Key, value)
		want := result.ReadyRef{Key: ref.Key, Queue: e.Template.Queue, Priority: e.Template.Priority, Tenant: e.Tenant, FairnessKey: e.Template.FairnessKey, NominalMS: e.NominalMs, UnblockedMS: rows.UnblockedMS(e), ReadyMS: e.ReadyMs, LeaseBytes: ref.LeaseBytes}
		if ref.LeaseBytes < LeaseBytes(e) {
			t.Fatalf("the row's bound is %d bytes, the execution's %d", ref.LeaseBytes, LeaseBytes(e))
		}
		if fmt.Sprint(ref) != fmt.Sprint(want) {
			t.Fatalf("%+v, want %+v", ref, want)
		}
		ready++
		return true
	})
	search.ScanLeases(r.s, func(e *storagev1.Execution) bool {
		if e.ClaimId == "" || e.Tenant == "" {
			t.Fatalf("lease %v", e)
		}
		leases++
		return true
	})
	if ready != meta.Ready || leases != meta.Leased {
		t.Fatalf("%d ready of %d, %d leases of %d", ready, meta.Ready, leases, meta.Leased)
	}
}

// TestEffects: what an entry changed is told to the leader's structures in memory.
func TestEffects(t *testing.T) {
	sc := newScript(t)
	do := func(line string) result.Effects {
		t.Helper()
		a := parseArgs(t, line)
		if a.has("now") {
			sc.now = a.instant("now")
		}
		sc.apply(commands[a.cmd](sc, a))
		return sc.fx
	}
	if fx := do("create id=a at=10s"); len(fx.Timers) != 1 || fx.Timers[0].LeaseBytes == 0 ||
		fx.Timers[0] != (rows.TimerRef{AtMS: epochMS + 10_000, Kind: keys.TimerOneShot, Queue: "q", LeaseBytes: fx.Timers[0].LeaseBytes}) {
		t.Errorf("create: %+v", fx)
	}
	if fx := do("advance now=12s"); len(fx.Ready) != 1 || fx.Ready[0].ReadyMS != epochMS+12_000 || fx.Ready[0].Queue != "q" || len(fx.LatenessMS) != 0 {
		t.Errorf("advance: %+v", fx)
	}
	fx := do("claim worker=w")
	if len(fx.Unready) != 0 || len(fx.LatenessMS) != 1 || fx.LatenessMS[0] != 2000 || fx.Timers[0].Kind != keys.TimerLeaseEnd {
		t.Errorf("claim: %+v", fx)
	}
	if fx := do("cancel lease=1"); len(fx.Cancels) != 1 || fx.Cancels[0] != (result.LeaseRef{Fencing: 1, ClaimID: "c-w", Queue: "q", Tenant: "t", FairnessKey: "", Worker: "w"}) {
		t.Errorf("cancel: %+v", fx)
	}
	if fx := do("complete lease=1 outcome=released"); len(fx.Ended) != 1 || fx.Ended[0] != (result.LeaseRef{Fencing: 1, ClaimID: "c-w", Queue: "q", Tenant: "t", FairnessKey: "", Worker: "w"}) {
		t.Errorf("complete: %+v", fx)
	}
	do("create id=b at=13s")
	do("advance now=13s")
	if fx := do("cancel execution=b/2/s@13s"); len(fx.Unready) != 1 {
		t.Errorf("cancel of a ready one: %+v", fx)
	}
	do("create id=held at=13s")
	do("advance")
	do("pause id=held")
	if fx := do("claim worker=w"); len(fx.Unready) != 1 {
		t.Errorf("claim of a paused job: %+v", fx)
	}
	if fx := do("queue name=q version=3 paused"); !slices.Equal(fx.Settings, []result.SettingRef{{Scope: keys.ScopeQueue, Name: "q"}}) {
		t.Errorf("queue: %+v", fx)
	}
	if fx := do("start-task id=pg kind=purge queue=q"); !fx.TasksStarted {
		t.Errorf("start of a task: %+v", fx)
	}
}

func TestARestrictedListSkipsHiddenJobsWithinItsBudget(t *testing.T) {
	r := recordLog(5, 300)
	filter, hideAll := query.JobQuery{Where: &storagev1.Selection{Tenant: "t"}}, query.Restrict(r.s, func(string) bool { return false })
	stored := len(slices.DeleteFunc(query.JobRowsFrom(r.s, keys.JobRef{Tenant: "t"}, 1<<20), func(j query.JobRow) bool { return j.Tenant != "t" }))
	enough := (stored + 4) / 5
	jobs, next := query.ListJobs(hideAll, filter, nil, 1, enough)
	if len(jobs) > 0 || next != nil {
		t.Errorf("%d hidden jobs gave %v and the cursor %q", stored, jobIDs(jobs), next)
	}
	_, next = query.ListJobs(hideAll, filter, nil, 1, 1)
	if next == nil {
		t.Errorf("a page with a budget of one row has read all %d jobs", stored)
	}
}
