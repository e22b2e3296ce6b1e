package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// TestDrillAConsumerRebuildsStatesFromEventsAlone kills each node in turn, and the consumer each time, while jobs go through every
// kind of change. The states that the consumer derives must end equal to those of the API.
func TestDrillAConsumerRebuildsStatesFromEventsAlone(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "4")
	d := startEventDrill(f)
	d.changeOneJobThroughEveryNode()
	consumer := d.startConsumer()
	for round, victim := range f.nodes {
		var changes errgroup.Group
		changes.Go(func() error { return d.changeJobs(fmt.Sprint("r", round, "-")) })
		await(t, "the consumer reaches this round", func() bool {
			return slices.ContainsFunc(d.consumed(), func(e *client.Event) bool { return strings.HasPrefix(e.JobId, fmt.Sprint("r", round)) })
		})
		victim.kill()
		consumer.signal(syscall.SIGKILL)
		consumer.ends()
		consumer = d.startConsumer()
		if err := changes.Wait(); err != nil {
			t.Fatal(err)
		}
		victim.start()
		victim.awaitStatus("the cluster is whole", whole)
	}

	want := map[string]string{
		"succeeds": "exhausted succeeded", "retries": "exhausted succeeded", "dies": "exhausted dead", "requeued": "exhausted succeeded",
		"purged": "", "backs-off": "exhausted retrying", "unclaimed": "exhausted ready", "cancelled": "exhausted cancelled",
		"waits": "active", "paused": "paused", "resumed": "active", "deleted": "", "recurs": "exhausted succeeded succeeded succeeded",
	}
	var fromAPI, fromEvents map[string]string
	defer func() {
		if t.Failed() {
			t.Logf("the API says %q\nthe events say %q", fromAPI, fromEvents)
		}
	}()
	await(t, "all jobs reach their final states", func() bool {
		fromAPI = d.statesFromAPI()
		for round := range f.nodes {
			for name, states := range want {
				if stateSummary(fromAPI, fmt.Sprint("r", round, "-", name)) != states {
					return false
				}
			}
		}
		return true
	})
	fromAPI = d.statesFromAPI() // the previous reading may have begun before the last change
	await(t, "the consumer's states equal the API's", func() bool {
		fromEvents = statesFromEvents(d.consumed())
		return maps.Equal(fromAPI, fromEvents)
	})
	logged := f.nodes[0].allEvents(nil)
	await(t, "the consumer has every event, and has committed", func() bool {
		stored := call(t, f.nodes[0].events().GetEventConsumer, &carillonv1.GetEventConsumerRequest{Name: "drill"}).Consumer
		return len(d.consumed()) >= len(logged) && stored.Lag != nil && stored.Lag.AsDuration() == 0
	})
}

func (s *server) events() carillonv1connect.EventServiceClient {
	return carillonv1connect.NewEventServiceClient(testnet.RPCClient(s.http, s.url("")))
}

// allEvents returns the events that match a filter, from the oldest on.
func (s *server) allEvents(filter *carillonv1.EventFilter) (all []*client.Event) {
	s.t.Helper()
	req := &carillonv1.ReadEventsRequest{Filter: filter, Start: &carillonv1.EventStart{Oldest: true}}
	for {
		page := call(s.t, s.events().ReadEvents, req)
		if all = append(all, page.Events...); page.CaughtUp {
			return all
		}
		req.Start, req.Cursor = nil, page.Cursor
	}
}

// eventDrill is a cluster with a worker, and the output of its consumer's processes.
type eventDrill struct {
	*fleet
	addrs  string
	client *client.Client
	// outputs has one file for each process.
	outputs []string
}

func startEventDrill(f *fleet) *eventDrill {
	d := &eventDrill{fleet: f, addrs: f.nodes[0].addr + "," + f.nodes[1].addr + "," + f.nodes[2].addr}
	var err error
	if d.client, err = client.New(d.addrs); err != nil {
		f.t.Fatal(err)
	}
	config := client.WorkerConfig{
		Queues: []string{"work", "again"}, Concurrency: 20, Wait: time.Second, Logger: slog.New(slog.DiscardHandler),
	}
	var worker errgroup.Group
	worker.Go(func() error {
		return client.NewWorker(d.client, config, func(_ context.Context, e *client.Execution) ([]byte, error) {
			switch _, name, _ := strings.Cut(e.JobID, "-"); {
			case name == "retries" && e.Attempt == 1:
				return nil, errors.New("try again")
			case name == "backs-off":
				return nil, client.RetryAfter(errors.New("not now"), time.Hour)
			case name == "dies", name == "purged", name == "requeued" && e.Queue == "work":
				return nil, client.NonRetryable(errors.New("never"))
			}
			return nil, nil
		}).Run(f.t.Context())
	})
	f.t.Cleanup(func() {
		if err := errors.Join(worker.Wait(), d.client.Close()); err != nil {
			f.t.Error(err)
		}
	})
	return d
}

// changeOneJobThroughEveryNode checks that events name their call when it is forwarded to the leader, and are the same on every node.
func (d *eventDrill) changeOneJobThroughEveryNode() {
	const trace = "4bf92f3577b34da6a3ce929d0e0e4736"
	d.nodes[0].create(&carillonv1.JobSpec{Id: "traced", Queue: "work", Schedule: in(time.Hour)})
	for _, s := range d.nodes {
		req := &carillonv1.UpdateJobRequest{Id: "traced", Job: &carillonv1.JobPatch{Schedule: in(time.Hour)}}
		ctx, info := connect.NewClientContext(d.t.Context())
		info.RequestHeader().Set("X-Request-Id", d.name(s))
		info.RequestHeader().Set("Traceparent", "00-"+trace+"-00f067aa0ba902b7-01")
		if _, err := s.jobs().UpdateJob(ctx, req); err != nil {
			d.t.Fatal(err)
		}
	}
	filter := &carillonv1.EventFilter{Types: []carillonv1.EventType{carillonv1.EventType_EVENT_TYPE_JOB_UPDATED}}
	first := d.nodes[0].allEvents(filter)
	for i, s := range d.nodes {
		events := s.allEvents(filter)
		if len(events) != len(d.nodes) || !slices.EqualFunc(events, first, func(a, b *client.Event) bool { return proto.Equal(a, b) }) {
			d.t.Fatalf("n1 has the events %v, and %s has %v", first, d.name(s), events)
		}
		if e := events[i]; e.RequestId != d.name(s) || e.TraceId != trace || e.Actor != "anonymous" || e.Queue != "work" {
			d.t.Errorf("the update through %s has the event %v", d.name(s), e)
		}
	}
}

// changeJobs creates one job of each kind, and changes some of them. It retries through outages.
func (d *eventDrill) changeJobs(prefix string) error {
	ctx, cancel := context.WithTimeout(d.t.Context(), hangTimeout)
	defer cancel()
	var failure error
	do := func(step func(context.Context) (any, error)) {
		for failure == nil {
			_, err := step(ctx)
			if err == nil {
				return
			}
			if pauseCtx(ctx, 50*time.Millisecond); ctx.Err() != nil {
				failure = err
			}
		}
	}
	create := func(queue string, schedule *carillonv1.Schedule, names ...string) {
		for _, name := range names {
			spec := &carillonv1.JobSpec{
				Id: prefix + name, Queue: queue, Schedule: schedule, Lease: durationpb.New(3 * time.Second),
				Retry: &carillonv1.RetryPolicy{MaxAttempts: 20, MaxLost: 20, FirstDelay: durationpb.New(10 * time.Millisecond)},
			}
			if schedule.GetEvery() != nil {
				spec.CatchUp = carillonv1.CatchUp_CATCH_UP_ALL
			}
			do(func(ctx context.Context) (any, error) {
				return d.client.CreateJob(ctx, spec)
			})
		}
	}
	thrice := every(time.Second, soon(0))
	thrice.GetEvery().MaxRuns = 3
	create("work", in(0), "succeeds", "retries", "dies", "purged", "requeued", "backs-off")
	create("work", thrice, "recurs")
	create("work", in(time.Hour), "waits", "cancelled")
	create("work", every(time.Hour, soon(time.Hour)), "paused", "resumed", "deleted")
	create("idle", in(0), "unclaimed")
	for _, name := range []string{"paused", "resumed"} {
		do(func(ctx context.Context) (any, error) {
			return d.client.PauseJob(ctx, &carillonv1.PauseJobRequest{Id: prefix + name})
		})
	}
	do(func(ctx context.Context) (any, error) {
		return d.client.ResumeJob(ctx, &carillonv1.ResumeJobRequest{Id: prefix + "resumed"})
	})
	do(func(ctx context.Context) (any, error) {
		return d.client.DeleteJob(ctx, &carillonv1.DeleteJobRequest{Id: prefix + "deleted"})
	})
	do(func(ctx context.Context) (any, error) {
		return d.client.CancelExecutions(ctx, &carillonv1.CancelExecutionsRequest{Filter: &carillonv1.JobFilter{IdPrefix: prefix + "cancelled"}})
	})
	deadLetter := func(name string) *carillonv1.DeadLetterFilter {
		do(func(ctx context.Context) (any, error) {
			req := &carillonv1.ListExecutionsRequest{JobId: prefix + name, State: carillonv1.ExecutionState_EXECUTION_STATE_DEAD}
			for e, err := range d.client.ListExecutions(ctx, req) {
				return e, err
			}
			return nil, errors.New(name + " is not a dead letter")
		})
		return &carillonv1.DeadLetterFilter{JobId: prefix + name}
	}
	requeue := &carillonv1.RequeueDeadLettersRequest{Filter: deadLetter("requeued"), ToQueue: "again"}
	do(func(ctx context.Context) (any, error) { return d.client.RequeueDeadLetters(ctx, requeue) })
	purge := &carillonv1.PurgeDeadLettersRequest{Filter: deadLetter("purged")}
	do(func(ctx context.Context) (any, error) { return d.client.PurgeDeadLetters(ctx, purge) })
	return failure
}

// startConsumer starts a process that writes the events after the consumer's checkpoint to a new file.
func (d *eventDrill) startConsumer() *programWorker {
	file := filepath.Join(d.t.TempDir(), "events.jsonl")
	d.outputs = append(d.outputs, file)
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		d.t.Fatal(err)
	}
	const script = `exec "$0" events tail --addr "$1" --consumer drill --all-tenants --oldest -o json >> "$2"`
	return d.nodes[0].startProcess(exec.Command("sh", "-c", script, binary(d.t), d.addrs, file))
}

// consumed returns the events that the consumer's processes have written, without repeats.
func (d *eventDrill) consumed() (events []*client.Event) {
	seen := map[string]*client.Event{}
	for _, file := range d.outputs {
		text, err := os.ReadFile(file)
		if err != nil {
			d.t.Fatal(err)
		}
		for line := range bytes.Lines(text) {
			e := &client.Event{}
			if !bytes.HasSuffix(line, []byte("\n")) { // it is being written, or its process was killed
				break
			}
			if err := protojson.Unmarshal(line, e); err != nil {
				d.t.Fatalf("%s: %v", line, err)
			}
			if first := seen[e.Id]; first == nil {
				seen[e.Id], events = e, append(events, e)
			} else if !proto.Equal(first, e) {
				d.t.Fatalf("the event %v was delivered again as %v", first, e)
			}
		}
	}
	return events
}

// statesFromEvents follows docs/guides/events.md. Like statesFromAPI, it returns the state of each job that is not deleted by its
// id, and that of each execution that has fallen due or ended by "JOB EXECUTION".
func statesFromEvents(events []*client.Event) map[string]string {
	executionStates := map[string]string{
		"ready": "ready", "held": "ready", "leased": "leased", "retrying": "retrying", "snoozed": "retrying", "succeeded": "succeeded",
		"dead": "dead", "poisoned": "dead", "cancelled": "cancelled", "expired": "expired", "skipped": "skipped",
	}
	states := map[string]string{}
	for _, e := range events {
		if e.JobState == carillonv1.JobState_JOB_STATE_DELETED {
			delete(states, e.JobId)
		} else if e.JobState != carillonv1.JobState_JOB_STATE_UNSPECIFIED {
			states[e.JobId] = lastWord(e.JobState)
		}
		if state, ok := executionStates[lastWord(e.Type)]; ok && e.ExecutionId != "" {
			states[e.JobId+" "+e.ExecutionId] = fmt.Sprintf("%s in %s after %d attempts", state, e.Queue, e.Attempt)
		} else if e.Type == carillonv1.EventType_EVENT_TYPE_PURGED {
			delete(states, e.JobId+" "+e.ExecutionId)
		}
	}
	return states
}

func (d *eventDrill) statesFromAPI() map[string]string {
	states := map[string]string{}
	for j, err := range d.client.ListJobs(d.t.Context(), &carillonv1.ListJobsRequest{}) {
		if err != nil {
			d.t.Fatal(err)
		}
		states[j.Id] = lastWord(j.State)
	}
	for e, err := range d.client.ListExecutions(d.t.Context(), &carillonv1.ListExecutionsRequest{}) {
		if err != nil {
			d.t.Fatal(err)
		}
		if e.State != carillonv1.ExecutionState_EXECUTION_STATE_WAITING {
			states[e.JobId+" "+e.Id] = fmt.Sprintf("%s in %s after %d attempts", lastWord(e.State), e.Queue, e.Attempt)
		}
	}
	return states
}

// stateSummary returns the state of a job, followed by those of its executions.
func stateSummary(states map[string]string, job string) string {
	var words []string
	for _, key := range slices.Sorted(maps.Keys(states)) {
		if key == job || strings.HasPrefix(key, job+" ") {
			words = append(words, strings.Fields(states[key])[0])
		}
	}
	return strings.Join(words, " ")
}

// lastWord returns "dead" for EXECUTION_STATE_DEAD.
func lastWord(enum fmt.Stringer) string {
	name := enum.String()
	return strings.ToLower(name[strings.LastIndexByte(name, '_')+1:])
}
