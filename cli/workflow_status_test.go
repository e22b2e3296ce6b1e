package cli

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
)

func (s realServer) submit(jobs ...client.Job) {
	s.t.Helper()
	for _, job := range jobs {
		if _, err := s.Client().Create(s.t.Context(), job); err != nil {
			s.t.Fatal(err)
		}
	}
}

func (s realServer) scrape() string {
	res, err := http.Get("http://" + s.Addr + "/metrics")
	if err != nil {
		s.t.Fatal(err)
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return string(body)
}

// statusWords returns the cluster status with single spaces between its words.
func (s realServer) statusWords() string {
	return strings.Join(strings.Fields(s.must("cluster", "status")), " ")
}

func TestAStalledSequenceIsReportedUntilItsHeadIsPurged(t *testing.T) {
	s := startReal(t)
	follower := client.Job{Queue: "ledger", SequenceKey: "k"}
	head := follower
	head.Steps = []client.Step{{Name: "a", Queue: "mail", Payload: []byte("no array")}, {Name: "b", After: []string{"a"}, ForEach: "a"}}
	s.submit(head, follower, follower)
	defer s.echoOrFail()()
	s.Advance(time.Hour)
	for _, want := range []string{"blocked 2 sequences 1 stalled workflows 0 running", "sequence-stalled", "carillon dead-letters list"} {
		awaitText(t, want, s.statusWords)
	}
	awaitText(t, "carillon_executions_blocked 2\n", s.scrape)
	awaitText(t, "carillon_sequences_stalled 1\n", s.scrape)
	s.wantExit("dead-letters list --limit 0 -o json", exit.OK, `"sequenceKey"`, "")
	s.wantExit("executions list --state blocked", exit.OK, "ledger", "")
	if _, got := s.listEvents("--type blocked"); len(got) != 2 {
		t.Errorf("the events are %q", got)
	}

	s.must(words("dead-letters purge --all")...)
	awaitText(t, `carillon_alarm_raised{alarm="sequence-stalled"} 0`, s.scrape)
	s.Advance(time.Minute)
	awaitText(t, `carillon_queue_oldest_waiting_seconds{queue="ledger"} 60`, s.scrape)
}

func TestTheAgeOfAStepCountsFromWhenItBecameReady(t *testing.T) {
	s := startReal(t)
	s.submit(client.Job{ID: "{t}flow", Steps: []client.Step{
		{Name: "a"}, {Name: "b", After: []string{"a"}, Queue: "alone"}, {Name: "c", After: []string{"a"}, Queue: "shared"},
	}})
	s.Advance(time.Hour)
	// This job will be behind c, although it is ready first.
	s.submit(client.Job{ID: "{t}plain", Queue: "shared", Schedule: client.At(s.Now().Add(time.Minute))})
	s.Advance(2 * time.Minute)
	defer s.echoOrFail()()
	s.Advance(time.Minute)
	const age = "carillon_queue_oldest_waiting_seconds"
	for _, want := range []string{age + `{queue="alone"} 60`, age + `{queue="shared"} 120`, "carillon_workflows_running 1\n"} {
		awaitText(t, want, s.scrape)
	}
	s.must(words("queues pause alone")...)
	s.must(words("queues resume alone")...) // the dispatcher loads the step from its row
	awaitText(t, age+`{queue="alone"} 60`, s.scrape)
	awaitText(t, "workflows 1 running", s.statusWords)
}

func TestEventsNameTheirStep(t *testing.T) {
	s := startReal(t)
	s.submit(client.Job{ID: "bad", Retry: &client.RetryPolicy{MaxAttempts: 1}, Steps: []client.Step{{Name: "send"}}})
	defer s.echoOrFail()()
	s.Advance(time.Second)
	if _, got := s.listEvents("--type running,step-failed,dead"); !slices.Equal(got, []string{"bad:dead", "bad:running", "bad:step-failed"}) {
		t.Errorf("the events are %q", got)
	}
	s.wantExit("events list --type step-failed", exit.OK, "step=send attempt=1", "")
}

func TestAdvancingTheClockRunsDeferredWakes(t *testing.T) {
	s := startReal(t)
	job := client.Job{Payload: []byte("1000"), Steps: []client.Step{{Name: "list"}}}
	for i := range 3 { // more items than one entry starts
		job.Steps = append(job.Steps, client.Step{Name: fmt.Sprint("s", i), After: []string{"list"}, ForEach: "list", Parallelism: 1000, Queue: "items"})
	}
	s.submit(job)
	defer s.echoOrFail()()
	s.Advance(time.Second)
	if got := s.statusWords(); !strings.Contains(got, "ready 3000") {
		t.Errorf("the status is %s", got)
	}
}
