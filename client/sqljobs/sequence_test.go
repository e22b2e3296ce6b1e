package sqljobs_test

import (
	"context"
	"fmt"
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
		f.enqueueInSequence("account", jobs[10:]...)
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

func (f *fixture) insertInSequence(jobs ...string) {
	f.Helper()
	f.exec("INSERT INTO carillon_outbox (job, sequence_key) VALUES ('%s', 'account')", strings.Join(jobs, "', 'account'), ('"))
}

// awaitBlocked waits until the outbox has only one parked row and the given jobs, which wait.
func (f *fixture) awaitBlocked(want ...string) {
	f.Helper()
	f.await(fmt.Sprint("only these rows wait: ", want), func() bool {
		rows := f.rows("")
		return len(rows) > 0 && rows[0].State == sqljobs.Parked &&
			slices.EqualFunc(rows[1:], want, func(r sqljobs.Row, job string) bool { return r.State == sqljobs.Waiting && r.Job == job })
	})
}

func TestAParkedRowBlocksOnlyItsTenantAndQueue(t *testing.T) {
	const (
		same        = `{"labels":{"tenant":"b"}, "queue":"mail", "tenant":"a"}`
		otherQueue  = `{"tenant":"a","queue":"Mail"}`
		otherTenant = `{"tenant":"b","queue":"mail","sequenceKey":"account"}`
		defaults    = `{"tenant":"default","queue":null}`
	)
	onEachDatabase(t, func(f *fixture) {
		f.relay()
		for parked, blocked := range map[string][]string{
			`{"tenant":"a","queue":"mail","priority":99}`: {same},
			`{"tenant":"a","queue":"mail","cut`:           {same},
			`{"unknown":1}`:                               {defaults},
			`{"tenant":"a","queue":"not a name"}`:         {same, otherQueue},
			`not JSON`:                                    {same, otherQueue, otherTenant, defaults},
			`{"tenant":"a","queue":"mail","payloadText":"` + strings.Repeat("x", 4<<20) + `"}`: {same},
		} {
			f.insertInSequence(parked, same, otherQueue, otherTenant, defaults, same, otherQueue, otherTenant, defaults)
			f.awaitBlocked(slices.Repeat(blocked, 2)...)
			_, err := f.outbox.Discard(f.Context(), f.rows(sqljobs.Parked)[0].ID)
			f.must(err)
			f.awaitEmpty()
		}
	})
}

func TestSequencesThatShareAKeyKeepTheirOrderAfterAnOlderRelayBlockedThem(t *testing.T) {
	onEachDatabase(t, func(f *fixture) {
		blocked := slices.Repeat([]string{`{"tenant":"a"}`}, 600)
		f.insertInSequence(append(blocked, blocked[0])...)
		jobs, names := numbered("entry", 20)
		for i, job := range jobs {
			job.SequenceKey = "account"
			if f.enqueue(client.Job{Queue: "other", SequenceKey: "account"}, job); i == 9 {
				f.exec("UPDATE carillon_outbox SET state = CASE id WHEN 1 THEN 'parked' ELSE 'waiting' END")
			}
		}
		for range 3 {
			f.relay()
		}
		f.await("the other sequences are sent", func() bool { return f.count("carillon_outbox") <= 601 })
		f.awaitBlocked(blocked...)
		f.expectRuns(names...)
	})
}
