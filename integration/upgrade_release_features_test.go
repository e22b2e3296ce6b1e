//go:build upgrade

package integration

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// featureJobs is the number of jobs of each kind in a round. There are several so that they land on leaders of both versions.
const featureJobs = 8

// A featureUser uses the released job features in rounds.
// Each round has its own queue, and begins at one stage of an upgrade and ends at the next.
type featureUser struct {
	t      *testing.T
	fleet  *fleet
	client *client.Client
	round  int
	// hung are the executions whose worker never reports.
	hung []string
	// running has the leases of the first job of each sequence, and of the first step of each workflow.
	running []*carillonv1.Lease
}

// useJobFeatures begins the first round.
func (f *fleet) useJobFeatures() *featureUser {
	u := &featureUser{t: f.t, fleet: f, client: f.failoverClient()}
	u.beginRound()
	return u
}

func (u *featureUser) queue() string { return fmt.Sprint("features-", u.round) }

func (u *featureUser) check(err error) {
	u.t.Helper()
	if err != nil {
		u.t.Fatalf("round %d: %v", u.round, err)
	}
}

// endRound checks and removes the jobs of the current round.
func (u *featureUser) endRound() {
	u.createKeyed(carillonv1.CreateOutcome_CREATE_OUTCOME_EXISTS, carillonv1.CreateOutcome_CREATE_OUTCOME_REPLACED)
	u.retryTimedOut()
	u.removeByFilter()
	u.finishOrdered()
	u.round++
}

func (u *featureUser) beginRound() {
	u.createKeyed(carillonv1.CreateOutcome_CREATE_OUTCOME_CREATED, carillonv1.CreateOutcome_CREATE_OUTCOME_CREATED)
	u.startOrdered()
	u.hung = nil
	for range featureJobs {
		_, err := u.client.Create(u.t.Context(), client.Job{
			Queue: u.queue(), Schedule: client.After(0), AttemptTimeout: 3 * time.Second,
			Retry: &client.RetryPolicy{FirstDelay: durationpb.New(time.Hour)},
		})
		u.check(err)
		u.hung = append(u.hung, u.fleet.nodes[0].claimOne("hung", u.queue()).GetExecutionId())
	}
}

const orderedQueue = "ordered"

// startOrdered creates sequences and workflows of two parts, and leaves each first part running with a line in its log.
func (u *featureUser) startOrdered() {
	for i := range featureJobs {
		key := fmt.Sprint("sequence-", i)
		for _, job := range []client.Job{
			{SequenceKey: key, Payload: []byte("first")},
			{SequenceKey: key, Payload: []byte("second")},
			{Steps: []client.Step{{Name: "a", Payload: []byte("first")}, {Name: "b", After: []string{"a"}, PayloadFrom: []string{"a"}}}},
		} {
			job.Queue = orderedQueue
			_, err := u.client.Create(u.t.Context(), job)
			u.check(err)
		}
	}
	u.running = nil
	for range 2 * featureJobs {
		lease := u.claimOrdered("first")
		call(u.t, u.fleet.nodes[0].workers().HeartbeatExecution, &carillonv1.HeartbeatExecutionRequest{
			Id: lease.ExecutionId, LeaseToken: lease.LeaseToken, Logs: []*carillonv1.LogLine{{Number: 1, Text: "started"}},
		})
		u.running = append(u.running, lease)
	}
}

func (u *featureUser) finishOrdered() {
	s := u.fleet.nodes[0]
	s.nothing(orderedQueue)
	for _, lease := range u.running {
		s.complete(succeeded(lease, "w", "second"), succeededState)
		s.complete(succeeded(u.claimOrdered("second"), "w", ""), succeededState)
		logs, err := u.client.GetExecutionLogs(u.t.Context(), &carillonv1.GetExecutionLogsRequest{Id: lease.ExecutionId})
		u.check(err)
		if len(logs.Lines) != 1 || logs.Lines[0].Text != "started" {
			u.t.Errorf("the log of %s is %v", lease.ExecutionId, logs.Lines)
		}
	}
}

func (u *featureUser) claimOrdered(payload string) *carillonv1.Lease {
	lease := u.fleet.nodes[0].claimForAnHour("w", orderedQueue)
	if string(lease.Payload) != payload {
		u.t.Errorf("%s has the payload %q, want %q", lease.ExecutionId, lease.Payload, payload)
	}
	return lease
}

// failForUpgrade fails last attempts with wait_for_upgrade, which must keep them from becoming dead letters.
func (u *featureUser) failForUpgrade() {
	for i := range featureJobs {
		s, queue := u.fleet.nodes[i%len(u.fleet.nodes)], fmt.Sprint("unknown-task-", i)
		_, err := u.client.Create(u.t.Context(), client.Job{Queue: queue, Retry: &client.RetryPolicy{MaxAttempts: 1}})
		u.check(err)
		report := failed(s.claimForAnHour("w", queue), "w", "unknown task")
		report.GetFailed().WaitForUpgrade = durationpb.New(time.Hour)
		state := call(u.t, s.workers().CompleteExecution, report).GetState()
		if state == carillonv1.ExecutionState_EXECUTION_STATE_DEAD {
			u.t.Errorf("round %d: %s is a dead letter after a failure with wait_for_upgrade", u.round, report.Id)
		}
		// The drill ends only when nothing is left to run.
		_, err = u.client.CancelExecutions(u.t.Context(), &carillonv1.CancelExecutionsRequest{Filter: &carillonv1.JobFilter{Queue: queue}})
		u.check(err)
	}
}

// createKeyed submits the round's jobs with unique and debounce keys, and expects these outcomes.
func (u *featureUser) createKeyed(unique, debounced carillonv1.CreateOutcome) {
	create := func(job client.Job, want carillonv1.CreateOutcome) {
		job.Queue, job.Schedule = u.queue(), client.After(time.Hour)
		receipt, err := u.client.Create(u.t.Context(), job)
		u.check(err)
		if receipt.Outcome != want {
			u.t.Errorf("round %d: the outcome for %s is %v, want %v", u.round, receipt.ID, receipt.Outcome, want)
		}
	}
	for i := range featureJobs {
		create(client.Job{UniqueKey: fmt.Sprint("unique-", i)}, unique)
		create(client.Job{DebounceKey: fmt.Sprint("debounce-", i)}, debounced)
	}
}

func (u *featureUser) retryTimedOut() {
	for _, id := range u.hung {
		await(u.t, id+" has timed out", func() bool {
			e, err := u.client.GetExecution(u.t.Context(), &carillonv1.GetExecutionRequest{Id: id})
			u.check(err)
			return len(e.GetAttempts()) == 1 && e.GetAttempts()[0].GetOutcome() == carillonv1.Outcome_OUTCOME_TIMED_OUT
		})
		e, err := u.client.RetryExecution(u.t.Context(), &carillonv1.RetryExecutionRequest{Id: id})
		u.check(err)
		if e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_READY {
			u.t.Errorf("%s is %v after an early retry", id, e.GetState())
		}
	}
}

// removeByFilter cancels and deletes the round's jobs. The audit log must have the deletions of all rounds so far.
func (u *featureUser) removeByFilter() {
	ctx, filter := u.t.Context(), &carillonv1.JobFilter{Queue: u.queue()}
	cancelled, err := u.client.CancelExecutions(ctx, &carillonv1.CancelExecutionsRequest{Filter: filter})
	u.check(err)
	deleted, err := u.client.DeleteJobs(ctx, &carillonv1.DeleteJobsRequest{Filter: filter})
	u.check(err)
	if cancelled.GetDoneCount() != 3*featureJobs || deleted.GetDoneCount() != 3*featureJobs {
		u.t.Errorf("round %d: cancelled %v and deleted %v, want %d of each", u.round, cancelled, deleted, 3*featureJobs)
	}
	records := 0
	for _, err := range u.client.ListAuditRecords(ctx, &carillonv1.ListAuditRecordsRequest{Category: carillonv1.AuditCategory_AUDIT_CATEGORY_PURGE}) {
		u.check(err)
		records++
	}
	if records <= u.round {
		u.t.Errorf("round %d: the audit log has only %d deletions", u.round, records)
	}
}
