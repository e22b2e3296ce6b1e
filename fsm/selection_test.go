package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const retryKind = storagev1.TaskKind_TASK_KIND_RETRY_EXECUTIONS

// addSelections sets the fields that SelectionLevel added to older commands.
func (r *recorder) addSelections(cmd *storagev1.Command) {
	for _, c := range cmd.GetCompletions().GetItems() {
		c.ErrorType, c.ErrorLocation = []string{"", "ValueError"}[c.Fencing%2], []string{"", "a.py:1", "b.py:2"}[c.Fencing%3]
	}
	c := cmd.StartTask
	if c == nil || c.Kind == deleteKind || c.Kind == storagev1.TaskKind_TASK_KIND_DELETE_TENANT || r.n%2 == 0 {
		return
	}
	all := r.selections(c.Filter.Tenant)
	c.Filter.Selection = all[int(r.n/2)%len(all)]
}

// retryTask starts a task that retries a tenant's executions.
func (r *recorder) retryTask() *storagev1.Command {
	tenant := r.tenant()
	return &storagev1.Command{StartTask: &storagev1.StartTask{
		Id: fmt.Sprint("r", r.n), Kind: retryKind,
		Filter: &storagev1.Filter{Tenant: tenant, Selection: &storagev1.Selection{Tenant: tenant}},
	}}
}

// selections returns selections that use every state, and the tasks and groups of a tenant's failing executions.
func (r *recorder) selections(tenant string) []*storagev1.Selection {
	all := []*storagev1.Selection{
		{}, {Failing: true}, {Suspended: new(true)}, {Suspended: new(false)}, {IdPrefix: "job-1"}, {ErrorContains: "503"},
		{SinceMs: r.now - 5*bound.MinuteMS}, {Failing: true, BeforeMs: r.now}, {DeadReason: storagev1.DeadReason_DEAD_REASON_FAILED},
	}
	for state := storagev1.ExecutionState_EXECUTION_STATE_RUNNING; state <= storagev1.ExecutionState_EXECUTION_STATE_SKIPPED; state++ {
		if state != storagev1.ExecutionState_EXECUTION_STATE_UNSPECIFIED {
			all = append(all, selectState("", state))
		}
	}
	failing, _ := query.ListExecutions(r.s, &storagev1.Selection{Tenant: tenant, Failing: true}, nil, 5, 10_000)
	for _, e := range failing {
		f, _ := filters.FailureOf(r.s, e)
		all = append(all, &storagev1.Selection{Group: f.GroupID()}, &storagev1.Selection{Task: rows.TaskNameOf(e).Name})
	}
	for _, s := range all {
		s.Tenant = tenant
	}
	return all
}

// retryTask retries the executions whose job has a prefix, except those that are suspended.
func (m *modelTest) retryTask() {
	s := &storagev1.Selection{Tenant: "t", IdPrefix: choose(m, "", "a")}
	task, want := m.startTask(retryKind, &storagev1.Filter{Tenant: "t", Selection: s}, false), 0
	m.incarnation++
	for _, e := range m.executionsIn("retrying") {
		if strings.HasPrefix(e.id.JobID, s.IdPrefix) && !e.isSuspended() {
			e.state = "ready"
			want++
		}
	}
	expectEqual(m, "executions retried by the task", m.finishTask(task), want)
}

func TestAListSkipsNoRowThatItsSelectionMatches(t *testing.T) {
	r := recordLog(5, 300)
	for _, s := range r.selections("t") {
		got := executionIDs(pages(t, func(c []byte) ([]*storagev1.Execution, []byte) { return query.ListExecutions(r.s, s, c, 2, 30) }))
		slices.Sort(got)
		if want := r.matching(s); !slices.Equal(got, want) {
			t.Errorf("%v: %v\nwant %v", s, got, want)
		}
	}
}

func TestACancellationBySelectionSparesTheOtherStates(t *testing.T) {
	for spared, s := range map[string]*storagev1.Selection{
		"held leased paused ready waiting":    {Failing: true},
		"leased paused retrying waiting":      {States: []storagev1.ExecutionState{storagev1.ExecutionState_EXECUTION_STATE_READY}},
		"held leased ready retrying":          {States: []storagev1.ExecutionState{storagev1.ExecutionState_EXECUTION_STATE_WAITING}},
		"held paused ready retrying waiting":  {States: []storagev1.ExecutionState{storagev1.ExecutionState_EXECUTION_STATE_LEASED}},
		"held leased paused retrying waiting": {JobId: "ready"},
	} {
		b := newBacklogShard(t)
		b.fillEveryState()
		task := b.run(&storagev1.StartTask{Kind: cancelKind, Filter: &storagev1.Filter{Selection: s}})
		if want := 6 - len(strings.Fields(spared)); int(task.DoneCount) != want {
			t.Errorf("%v cancelled %d executions, want %d", s, task.DoneCount, want)
		}
		for _, e := range b.executions() {
			isCancelled := e.CancelRequested || e.State == storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
			if isCancelled == slices.Contains(strings.Fields(spared), e.JobId) {
				t.Errorf("after %v, %s is %s", s, e.JobId, e.State)
			}
		}
	}
}

// A handler that wakes from a sleep passes through the state RETRYING without a suspension, just like this execution.
func TestACancellationByStateSparesAnExecutionThatIsLeavingIt(t *testing.T) {
	b := newBacklogShard(t)
	b.fillEveryState()
	retrying := selectState("", storagev1.ExecutionState_EXECUTION_STATE_RETRYING)
	b.start(&storagev1.StartTask{Kind: cancelKind, Filter: &storagev1.Filter{Selection: retrying}})
	b.do("advance now=3h")
	if task := b.finish("task", 10, nil); task.DoneCount != 0 {
		t.Errorf("the task has cancelled an execution that was ready by then: %v", task)
	}
}

func TestErrorSourcesAndRetryTasksNeedTheirLevel(t *testing.T) {
	for level, want := range map[uint32]string{bound.SelectionLevel - 1: "", bound.SelectionLevel: "ValueError a.py:1"} {
		b := backlogShard{newScriptAt(t, level)}
		b.do("create id=a at=1s first=1h max=1h\nadvance now=1s\nclaim")
		cmd := buildComplete(b.script, parseArgs(t, "complete lease=1 outcome=failed"))
		cmd.Completions.Items[0].ErrorType, cmd.Completions.Items[0].ErrorLocation = "ValueError", "a.py:1"
		b.apply(cmd)
		at := b.executions()[0].Attempts[0]
		if got := strings.TrimSpace(at.ErrorType + " " + at.ErrorLocation); got != want {
			t.Errorf("level %d stores %q, want %q", level, got, want)
		}
		r := b.start(&storagev1.StartTask{Kind: retryKind, Filter: &storagev1.Filter{Selection: &storagev1.Selection{}}})
		if isAccepted := r.Refusal == nil; isAccepted != (level == bound.SelectionLevel) {
			t.Errorf("a task that retries at level %d: %v", level, r.Refusal)
		}
	}
}

// timed is an item of a list that is ordered by time.
type timed struct {
	atMS int64
	text string
}

func sortTimed(items []timed) []timed {
	return slices.SortedFunc(slices.Values(items), func(a, b timed) int {
		return cmp.Or(cmp.Compare(b.atMS, a.atMS), cmp.Compare(a.text, b.text))
	})
}

// expectNewestFirst reads all pages, and compares them with the items of the default order.
func expectNewestFirst(t *testing.T, name string, want []timed, limit int, read func(cursor []byte) ([]timed, []byte)) {
	t.Helper()
	var got []timed
	for cursor, n := []byte(nil), 0; n == 0 || cursor != nil; n++ {
		var page []timed
		page, cursor = read(cursor)
		if len(page) > limit || n > 100*(len(want)+1) {
			t.Fatalf("%s: page %d has %d items, and the limit is %d", name, n, len(page), limit)
		}
		got = append(got, sortTimed(page)...)
	}
	isOrdered := slices.IsSortedFunc(got, func(a, b timed) int { return cmp.Compare(b.atMS, a.atMS) })
	if !isOrdered || !slices.Equal(sortTimed(got), sortTimed(want)) {
		t.Errorf("%s in pages of %d:\n%v\nwant\n%v", name, limit, got, sortTimed(want))
	}
}

func historyItems(h *query.History) (items []timed, next []byte) {
	for _, e := range h.Executions {
		items = append(items, timed{e.NominalMs, keys.ExecutionID(e)})
	}
	for _, e := range h.Late {
		items = append(items, timed{e.NominalMs, fmt.Sprint("late ", e.Attempts[0].Fencing)})
	}
	for _, v := range h.Verdicts {
		items = append(items, timed{v.FromMs, v.Why})
	}
	return items, h.Next
}

func TestNewestFirstHasTheSameItemsInReverse(t *testing.T) {
	longest := 0
	for seed := range uint64(3) {
		r := recordLog(seed, 400)
		jobs, _ := query.ListJobs(r.s, query.JobQuery{Where: &storagev1.Selection{Tenant: "t"}}, nil, 1000, 100_000)
		for _, j := range jobs {
			f, q := keys.JobRef{Tenant: "t", JobID: j.JobID}, query.OccurrenceQuery{Tenant: "t", JobID: j.JobID, AllKinds: true, NowMS: r.now}
			occurrences := func(q query.OccurrenceQuery, cursor []byte, limit int) (items []timed, next []byte) {
				page, _ := query.ReadOccurrences(r.s, q, cursor, limit)
				for _, o := range page.List {
					items = append(items, timed{o.FromMS, fmt.Sprint(o.Why, o.Execution.GetKind(), o.Execution.GetDiscriminator())})
				}
				return items, page.Next
			}
			history := pages(t, func(c []byte) ([]timed, []byte) { return historyItems(query.ReadHistory(r.s, "t", j.JobID, c, 1000)) })
			all := pages(t, func(c []byte) ([]timed, []byte) { return occurrences(q, c, 1000) })
			longest, q.NewestFirst = max(longest, len(history)), true
			for _, limit := range []int{1, 4, 1000} {
				expectNewestFirst(t, "the history of "+j.JobID, history, limit, func(c []byte) ([]timed, []byte) {
					return historyItems(query.ReadSelectedHistory(r.s, f, nil, true, c, limit))
				})
				expectNewestFirst(t, "the occurrences of "+j.JobID, all, limit, func(c []byte) ([]timed, []byte) {
					return occurrences(q, c, limit)
				})
			}
			for _, where := range r.selections("t") {
				read := func(isNewestFirst bool, c []byte) ([]timed, []byte) {
					return historyItems(query.ReadSelectedHistory(r.s, f, where, isNewestFirst, c, 3))
				}
				selected := pages(t, func(c []byte) ([]timed, []byte) { return read(false, c) })
				expectNewestFirst(t, fmt.Sprint(j.JobID, " where ", where), selected, 3, func(c []byte) ([]timed, []byte) { return read(true, c) })
			}
			q.FromMS, q.ToMS, q.NewestFirst = epochMS+(r.now-epochMS)/2, r.now+5*bound.MinuteMS, false
			period := pages(t, func(c []byte) ([]timed, []byte) { return occurrences(q, c, 1000) })
			q.NewestFirst = true
			expectNewestFirst(t, "a period of "+j.JobID, period, 7, func(c []byte) ([]timed, []byte) { return occurrences(q, c, 7) })
		}
	}
	if longest < 10 {
		t.Errorf("the longest history has only %d items", longest)
	}
}
