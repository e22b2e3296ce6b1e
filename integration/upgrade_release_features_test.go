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

// A featureUser uses the features of level 2 in rounds. Each round has its own queue, and begins at one stage of an upgrade and ends
// at the next.
type featureUser struct {
	t      *testing.T
	fleet  *fleet
	client *client.Client
	round  int
	// hung are the executions whose worker never reports.
	hung []string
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
	u.round++
}

func (u *featureUser) beginRound() {
	u.createKeyed(carillonv1.CreateOutcome_CREATE_OUTCOME_CREATED, carillonv1.CreateOutcome_CREATE_OUTCOME_CREATED)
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
