//go:build sdks

package sdk

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// startNode starts a single node with a virtual clock, and returns its address.
func startNode(t *testing.T) string {
	return testserver.Serve(t, "--shards", "2", "--virtual-clock", "2026-01-01T00:00:00Z").Addr
}

// startCluster starts three nodes with a real clock, and returns their addresses, and the nodes by name.
func startCluster(t *testing.T) (addresses []string, servers map[string]*launch.Server) {
	servers = map[string]*launch.Server{}
	for i, s := range testserver.ServeCluster(t, 3, "--shards", "2") {
		addresses, servers[fmt.Sprint("n", i+1)] = append(addresses, s.Addr), s
	}
	return addresses, servers
}

// observer is the test's own connection to the servers, which bypasses the proxy.
type observer struct {
	t      *testing.T
	client *client.Client
}

func observe(t *testing.T, addresses ...string) observer {
	c, err := client.New(strings.Join(addresses, ","), client.WithTimeout(hangTimeout))
	check(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return observer{t, c}
}

// create creates a job that runs a step. Its id is the step's name.
func (o observer) create(job client.Job, s step) {
	o.t.Helper()
	payload, err := json.Marshal(s)
	check(o.t, err)
	job.ID, job.Payload = s.Name, payload
	o.createKind(job, stepKind.Name)
}

func (o observer) createKind(job client.Job, kind string) {
	o.t.Helper()
	job.ContentType, job.Headers = "application/json", map[string]string{client.HandlerHeader: kind}
	_, err := o.client.Create(o.t.Context(), job)
	check(o.t, err)
}

func (o observer) advance(by time.Duration) (now time.Time) {
	o.t.Helper()
	res, err := o.client.AdvanceClock(o.t.Context(), &carillonv1.AdvanceClockRequest{
		Goal: &carillonv1.AdvanceClockRequest_By{By: durationpb.New(by)},
	})
	check(o.t, err)
	return res.GetClock().GetTime().AsTime()
}

// makeDue makes new jobs ready. On a virtual clock, even a job without a delay waits for a millisecond.
func (o observer) makeDue() { o.advance(time.Millisecond) }

func (o observer) history(id string) *carillonv1.GetJobHistoryResponse {
	o.t.Helper()
	history := &carillonv1.GetJobHistoryResponse{}
	for page, err := range o.client.GetJobHistory(o.t.Context(), &carillonv1.GetJobHistoryRequest{Id: id}) {
		check(o.t, err)
		proto.Merge(history, page)
	}
	return history
}

func (o observer) execution(id string) *carillonv1.Execution {
	o.t.Helper()
	executions := o.history(id).GetExecutions()
	if len(executions) != 1 {
		o.t.Fatalf("job %s has %d executions", id, len(executions))
	}
	return executions[0]
}

func (o observer) countJobs() (count int) {
	o.t.Helper()
	for _, err := range o.client.ListJobs(o.t.Context(), &carillonv1.ListJobsRequest{}) {
		check(o.t, err)
		count++
	}
	return count
}

// awaitEnd waits until a job has ended, and checks its record as expectRecord does.
func (o observer) awaitEnd(id, want string) *carillonv1.Execution {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.t.Context(), hangTimeout)
	defer cancel()
	e, err := o.client.WaitJob(ctx, &carillonv1.WaitJobRequest{Id: id})
	if err != nil {
		o.t.Fatalf("job %s did not end: %v\n%v", id, err, e)
	}
	o.expectRecord(id, want)
	return e
}

// expectRecord checks a job's state and the outcomes of its attempts, written like "SUCCEEDED after 1 LOST, 2 SUCCEEDED".
func (o observer) expectRecord(id, want string) {
	o.t.Helper()
	if e := o.execution(id); record(e) != want {
		o.t.Errorf("job %s: got %q, want %q\n%v", id, record(e), want, e.GetAttempts())
	}
}

func record(e *carillonv1.Execution) string {
	var attempts []string
	for _, a := range e.GetAttempts() {
		attempts = append(attempts, fmt.Sprint(a.GetNumber(), " ", strings.TrimPrefix(a.GetOutcome().String(), "OUTCOME_")))
	}
	return strings.TrimPrefix(e.GetState().String(), "EXECUTION_STATE_") + " after " + strings.Join(attempts, ", ")
}

func (o observer) expectResult(e *carillonv1.Execution, want stepResult) {
	o.t.Helper()
	var got stepResult
	if err := json.Unmarshal(e.GetResult(), &got); err != nil || got != want {
		o.t.Errorf("job %s: got the result %.200s (%v), want %.200v", e.GetJobId(), e.GetResult(), err, want)
	}
}
