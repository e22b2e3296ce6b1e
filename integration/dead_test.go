package integration

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A program that kills its worker is given to three of them and to no fourth, though its job allows more attempts; the metrics
// and the command line tell it from what failed.
func TestAJobThatKillsItsWorkers(t *testing.T) {
	parallel(t)
	s := startVirtual(t, march)
	s.create(&carillonv1.JobSpec{
		Id: "killer", Queue: "p", Payload: []byte("poison"), Schedule: at(s.now()), Lease: durationpb.New(time.Minute),
		Retry: &carillonv1.RetryPolicy{MaxAttempts: 10},
	})
	script := `if [ "$(cat)" = poison ]; then kill -9 $PPID; fi; echo fine`
	for n := range 3 {
		w := s.work("p", script)
		if code := w.ends(); code != -1 {
			t.Fatalf("worker %d ended with code %d; want it killed", n, code)
		}
		s.advanceBy(time.Hour)
	}
	await(t, "it is set aside", func() bool {
		return s.onlyExecution("killer").GetState() == carillonv1.ExecutionState_EXECUTION_STATE_DEAD
	})
	e := s.onlyExecution("killer")
	if e.GetDeadReason() != carillonv1.DeadReason_DEAD_REASON_POISONED || e.GetAttemptsTotal() != 3 {
		t.Errorf("after three workers it is %v", e)
	}
	if n := s.metric(`carillon_dead_total{why="poisoned"}`); n != 1 {
		t.Errorf("the metrics count %v poisoned", n)
	}
	out := s.cli("dead-letters", "list", "--reason", "poisoned")
	if !strings.Contains(out, e.GetId()) || !strings.Contains(out, "poisoned") {
		t.Errorf("the list says\n%s", out)
	}
	if out := s.cli("dead-letters", "list", "--reason", "failed"); strings.Contains(out, e.GetId()) {
		t.Errorf("it is listed as failed\n%s", out)
	}
	line := s.cli("dead-letters", "export", "--reason", "poisoned")
	exported := &carillonv1.Execution{}
	if err := protojson.Unmarshal([]byte(line), exported); err != nil || strings.Count(line, "\n") != 1 ||
		string(exported.GetPayload()) != "poison" || len(exported.GetAttempts()) != 3 {
		t.Errorf("exported is %v, %v", line, err)
	}
	s.cli("dead-letters", "requeue", "--reason", "poisoned")
	w := s.work("p", "echo fine")
	await(t, "it has succeeded", func() bool { return s.onlyExecution("killer").GetState() == succeededState })
	w.signal(syscall.SIGTERM)
	if e := s.execution(e.GetId()); e.GetAttempt() != 4 || strings.TrimSpace(string(e.GetResult())) != "fine" {
		t.Errorf("requeued it is %v", e)
	}
}

// Each dead letter stays as long as its queue said when it died, whatever the retention of history is. By default it never expires.
func TestDeadLettersStayAsLongAsTheirQueueSays(t *testing.T) {
	parallel(t)
	s := startVirtual(t, march)
	s.cli("queues", "create", "brief", "--dead-retention", "2h")
	s.cli("queues", "create", "usual", "--retention", "1h")
	s.cli("queues", "create", "long")
	s.cli("queues", "update", "long", "--dead-retention", "60d")
	queues := []string{"brief", "long", "usual"}
	for _, queue := range queues {
		s.create(&carillonv1.JobSpec{Id: queue, Queue: queue, Schedule: at(march), Retry: &carillonv1.RetryPolicy{MaxAttempts: 1}})
	}
	s.advance(march.Add(time.Second))
	if got := s.drain(queues, len(queues), fail); len(got) != len(queues) {
		t.Fatalf("%d were delivered; want %d", len(got), len(queues))
	}
	s.cli("queues", "update", "long", "--dead-retention", "1h")
	left := func(after time.Duration, want []string) {
		t.Helper()
		s.advance(march.Add(after))
		for _, queue := range queues {
			dead := s.list(&carillonv1.ListExecutionsRequest{State: deadState, Queue: queue})
			if (len(dead) == 1) != slices.Contains(want, queue) {
				t.Errorf("after %v queue %s has %d dead letters; want one in each of %v alone", after, queue, len(dead), want)
			}
		}
	}
	for i, kept := range []time.Duration{2 * time.Hour, 60 * 24 * time.Hour} {
		left(kept-time.Minute, queues[i:])
		left(kept+time.Minute, queues[i+1:])
	}
}

// A requeue by id that is repeated with its request id does not requeue what has died again since.
func TestARepeatedRequeueRequeuesOnce(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "4")
	s.create(&carillonv1.JobSpec{Id: "broken", Queue: "b", Schedule: in(0), Retry: &carillonv1.RetryPolicy{MaxAttempts: 1}})
	w := s.work("b", "exit 1")
	diedAs := func(attempt uint32) func() bool {
		return func() bool {
			e := s.onlyExecution("broken")
			return e.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_DEAD && e.GetAttempt() == attempt
		}
	}
	await(t, "it is dead", diedAs(1))
	requeue := func(request string) string {
		return s.cli("dead-letters", "requeue", "-o", "json", "--request-id", request, s.onlyExecution("broken").GetId())
	}
	first := requeue("r")
	await(t, "it is dead again", diedAs(2))
	if again := requeue("r"); again != first {
		t.Errorf("repeated, the requeue says\n%s\nfirst it said\n%s", again, first)
	}
	if !diedAs(2)() {
		t.Errorf("after the repeated requeue it is %v", s.onlyExecution("broken"))
	}
	requeue("another")
	await(t, "another requeue has been worked off", diedAs(3))
	w.signal(syscall.SIGTERM)
}

// A purge by id that is repeated with its request id has its first answer, after kill -9 too.
func TestARepeatedPurgeHasItsFirstAnswer(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "4")
	s.create(&carillonv1.JobSpec{Id: "broken", Queue: "b", Schedule: in(0), Retry: &carillonv1.RetryPolicy{MaxAttempts: 1}})
	w := s.work("b", "exit 1")
	await(t, "it is dead", func() bool {
		return s.onlyExecution("broken").GetState() == carillonv1.ExecutionState_EXECUTION_STATE_DEAD
	})
	w.signal(syscall.SIGTERM)
	purge := []string{"dead-letters", "purge", "-o", "json", "--request-id", "r", s.onlyExecution("broken").GetId()}
	first := s.cli(purge...)
	s.kill()
	s.start()
	if again := s.cli(purge...); again != first {
		t.Errorf("repeated, the purge says\n%s\nfirst it said\n%s", again, first)
	}
}

// What failed with a payload that was wrong is put right by a requeue into another queue, and the execution tells its whole story:
// who did what between which attempts, and every error.
func TestARequeueThatChangesThings(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "4")
	s.create(&carillonv1.JobSpec{Id: "order", Queue: "mail", Payload: []byte("worng"), Schedule: in(0), Retry: &carillonv1.RetryPolicy{
		MaxAttempts: 2, FirstDelay: durationpb.New(0),
	}})
	script := `read -r word; if [ "$word" != right ]; then echo "no such word: $word" >&2; exit 1; fi; echo fine`
	mail := s.work("mail", script)
	await(t, "it is dead", func() bool {
		return s.onlyExecution("order").GetState() == carillonv1.ExecutionState_EXECUTION_STATE_DEAD
	})
	id := s.onlyExecution("order").GetId()
	s.kill() // what follows is of rows on the disk
	s.start()
	s.cli("dead-letters", "requeue", id, "--payload", "right", "--to-queue", "mail-retry", "--by", "ops@host", "--request-id", "r")
	retry := s.work("mail-retry", script)
	await(t, "it has succeeded", func() bool { return s.onlyExecution("order").GetState() == succeededState })
	mail.signal(syscall.SIGTERM)
	retry.signal(syscall.SIGTERM)

	out := s.cli("executions", "get", id)
	rest := out
	for _, part := range []string{
		"ATTEMPT", "failed", "no such word: worng", "failed", "no such word: worng", "requeued", "by ops@host, queue mail → mail-retry, payload changed",
		"succeeded",
	} {
		_, after, ok := strings.Cut(rest, part)
		if !ok {
			t.Fatalf("behind what came before there is no %q in\n%s", part, out)
		}
		rest = after
	}
	if e := s.execution(id); e.GetAttempt() != 3 || e.GetRequeues()[0].GetRequestId() != "r" || e.GetRequeues()[0].GetAfterAttempt() != 2 {
		t.Errorf("it is %v", e)
	}
}
