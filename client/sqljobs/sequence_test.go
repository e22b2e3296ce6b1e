package sqljobs_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/sqljobs"
)

// expectRuns starts a worker, and checks the payloads of the jobs that it receives, in order.
func (f *fixture) expectRuns(want ...string) {
	f.Helper()
	runs := make(chan string, len(want))
	f.server().Work(client.WorkerConfig{Queues: []string{"mail"}, Concurrency: 10}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		runs <- string(e.Payload)
		return nil, nil
	})
	f.server().Advance(time.Second)
	f.await("all jobs have run", func() bool { return len(runs) == len(want) })
	var got []string
	for range want {
		got = append(got, <-runs)
	}
	if !slices.Equal(got, want) {
		f.Errorf("the jobs ran in the order %q, want %q", got, want)
	}
}

func TestJobsWithASequenceKeyRunInTheOrderOfTheirRows(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		jobs, names := numbered("entry", 20)
		for i := range jobs {
			jobs[i].SequenceKey, jobs[i].Priority = "account", new(uint32(i%10))
		}
		f.enqueue(jobs[:10]...)
		f.must(f.jobs.EnqueueInSequence(f.Context(), f.db, "account", jobs[10:]...))
		for range 3 {
			f.relay()
		}
		f.awaitEmpty()
		f.expectRuns(names...)
	})
}

func TestARowWithoutItsSequenceColumnIsParkedAndRetriedInOrder(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		f.insert(`{"queue":"mail","sequenceKey":"account","payloadText":"first"}`)
		f.insert(`{"queue":"mail","sequenceKey":"account","payloadText":"second"}`)
		f.enqueue(client.Job{Queue: "mail", SequenceKey: "account", Payload: []byte("third")})
		f.exec(`INSERT INTO carillon_outbox (job, sequence_key) VALUES ('{"sequenceKey":"a"}', 'b')`)
		f.relay()
		f.await("all rows have been seen", func() bool { return len(f.rows(sqljobs.Pending)) == 0 })
		f.expectJobs()
		parked := f.rows(sqljobs.Parked)
		if len(parked) != 3 || !strings.Contains(parked[0].Error, "correct the INSERT") || !strings.Contains(parked[2].Error, "differs") {
			f.Fatalf("the parked rows are %+v", parked)
		}
		_, err := f.outbox.Retry(f.Context(), parked[1].ID, parked[0].ID)
		f.must(err)
		f.awaitRows(1, sqljobs.Parked)
		f.expectRuns("first", "second", "third")
	})
}
