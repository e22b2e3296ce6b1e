package console

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// sequenceView is the data of the page "sequence".
type sequenceView struct {
	listing
	// Queue is empty if the page shows the key's sequences in all queues.
	Key, Queue string
	// Members are the dead letters and the unfinished executions on this page, and Finished the others.
	Members, Finished []executionRow
	Dead              *v1.GroupDeadLettersResponse
	Selection         selection
}

func sequencePage(r *request) error {
	s := &sequenceView{Key: r.form.Get("key"), Queue: r.value("queue")}
	if s.Key == "" {
		return badInput("the address does not name a sequence key")
	}
	executions, err := fillPage(r, &s.listing, func(token string, size int32) ([]*v1.Execution, string, error) {
		res, err := call(r, r.api.Executions.ListExecutions, &v1.ListExecutionsRequest{
			Tenant: r.tenant, Queue: s.Queue, SequenceKey: s.Key, PageToken: token, PageSize: size, WithSummary: true,
		})
		return res.GetExecutions(), res.GetNextPageToken(), err
	})
	if err != nil {
		return err
	}
	s.arrange(executionRows(r, executions))
	s.Dead, err = callRedacted(r, r.api.Backlog.GroupDeadLetters, &v1.GroupDeadLettersRequest{Tenant: r.tenant, Queue: s.Queue, SequenceKey: s.Key})
	if err != nil {
		return err
	}
	s.Selection = selection{Params: pairs("sequence", s.Key), CanRequeue: true, CanPurge: true}.with(r, "queue", s.Queue)
	return r.render("sequence", "Sequence "+s.Key, s)
}

// arrange sorts what the API lists by job id: the dead letters at the start, and the finished executions at the end.
func (s *sequenceView) arrange(executions []executionRow) {
	leadingDead := 0
	for i, e := range executions {
		isDead := e.State == v1.ExecutionState_EXECUTION_STATE_DEAD
		if isDead && i == leadingDead {
			leadingDead++
		}
		if isDead || e.FinishTime == nil {
			s.Members = append(s.Members, e)
		} else {
			s.Finished = append(s.Finished, e)
		}
	}
	slices.SortFunc(s.Members[:leadingDead], func(a, b executionRow) int { return cmp.Compare(a.Incarnation, b.Incarnation) })
	slices.SortStableFunc(s.Finished, func(a, b executionRow) int { return compareTimes(a.FinishTime, b.FinishTime) })
}

// findSequence returns the address of the page for a sequence key, or "" if none of its executions was found. The rest of a search
// is worth showing after an error.
func findSequence(r *request, key string) string {
	if key == "" {
		return ""
	}
	res, _ := callRedacted(r, r.api.Executions.ListExecutions, &v1.ListExecutionsRequest{Tenant: r.tenant, SequenceKey: key, PageSize: listPageSize})
	if len(res.GetExecutions()) == 0 {
		return ""
	}
	queue := ""
	if !r.can(access.Operate, r.tenant, access.All) && r.can(access.Operate, r.tenant, res.Executions[0].Queue) {
		queue = res.Executions[0].Queue // the visitor's grants allow the page's actions only within a queue
	}
	return r.link("sequence", "key", key, "queue", queue)
}

// blockingDeadLetters returns those of the tenant's first dead letters in a queue that block jobs.
func blockingDeadLetters(r *request, q *v1.Queue) []*v1.Execution {
	if q.Backlog != nil && q.Backlog.StalledSequences == 0 {
		return nil
	}
	res, _ := callRedacted(r, r.api.Executions.ListExecutions, &v1.ListExecutionsRequest{ // the page is useful without them
		Tenant: r.tenant, Queue: q.Name, State: v1.ExecutionState_EXECUTION_STATE_DEAD,
	})
	blocking := slices.DeleteFunc(res.GetExecutions(), func(e *v1.Execution) bool { return e.BlockedCount == 0 })
	return blocking[:min(len(blocking), overviewRows)]
}
