//go:build sdks

package sdk

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// longLease needs no heartbeat during a test.
	longLease     = time.Hour
	secondsPerDay = 24 * 60 * 60
)

func doText(text string) action  { return action{Do: "text", Name: text, Repeat: 1} }
func doSleep(name string) action { return action{Do: "sleep", Name: name, Seconds: 30 * secondsPerDay} }
func doWait(name string) action  { return action{Do: "wait", Name: name, Seconds: secondsPerDay} }

// doRun is a durable step, and doStart a child, that performs some actions and then returns its name.
func doRun(name string, actions ...action) action {
	return action{Do: "run", Name: name, Actions: append(actions, doText(name))}
}

func doStart(name string, actions ...action) action {
	return action{Do: "start", Name: name, Actions: append(actions, doText(name))}
}

func (g gate) action() action { return action{Do: "gate", Name: string(g)} }

func (a action) in(attempts ...uint32) action {
	a.Attempts = attempts
	return a
}

func (a action) swallowed() action {
	a.Swallow = true
	return a
}

func (o observer) createScript(id string, actions ...action) {
	o.t.Helper()
	_, err := scriptKind.Create(o.t.Context(), o.client, script{actions}, client.Job{ID: id, Lease: longLease})
	check(o.t, err)
}

func (o observer) signal(id, name, payload string) {
	o.t.Helper()
	_, err := o.client.SignalJob(o.t.Context(), &carillonv1.SignalJobRequest{Id: id, Name: name, Payload: []byte(payload)})
	check(o.t, err)
}

func (o observer) journal(e *carillonv1.Execution) (entries []*carillonv1.JournalEntry) {
	o.t.Helper()
	for entry, err := range o.client.GetJournal(o.t.Context(), &carillonv1.GetJournalRequest{Id: e.GetId()}) {
		check(o.t, err)
		entries = append(entries, entry)
	}
	return entries
}

// awaitOnClock waits until a job satisfies a condition, fails or ends. Meanwhile it makes new children due.
func (o observer) awaitOnClock(id string, condition func(*carillonv1.Execution) bool) (e *carillonv1.Execution) {
	o.t.Helper()
	await(o.t, id+" progresses", func() bool {
		o.makeDue()
		e = o.execution(id)
		return condition(e) || e.GetFinishTime() != nil || strings.HasSuffix(record(e), "FAILED")
	})
	return e
}

func (o observer) awaitSuspension(id, name string) {
	o.t.Helper()
	isSuspended := func(e *carillonv1.Execution) bool { return e.GetSuspension().GetName() == name }
	if e := o.awaitOnClock(id, isSuspended); !isSuspended(e) {
		o.t.Fatalf("job %s did not wait for %s: %v", id, name, e)
	}
}

// awaitScript checks a job's result, or a part of its error if it should be a dead letter.
func (o observer) awaitScript(id, wantRecord, want string) {
	o.t.Helper()
	e := o.awaitOnClock(id, func(*carillonv1.Execution) bool { return false })
	if record(e) != wantRecord {
		o.t.Errorf("job %s: got %q, want %q: %s", id, record(e), wantRecord, e.GetError())
		return
	}
	var got string
	if e.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_DEAD {
		if !strings.Contains(e.GetError(), want) {
			o.t.Errorf("the error of %s does not name %q: %s", id, want, e.GetError())
		}
	} else if err := json.Unmarshal(o.awaitEnd(id, wantRecord).GetResult(), &got); err != nil || got != want {
		o.t.Errorf("job %s returned %q (%v), want %q", id, got, err, want)
	}
}

// succeededAfter is the record of a job whose first n attempts have the same outcome.
func succeededAfter(n int, outcome string) string {
	text := "SUCCEEDED after "
	for i := range n {
		text += fmt.Sprint(i+1, " ", outcome, ", ")
	}
	return fmt.Sprint(text, n+1, " SUCCEEDED")
}

// skip advances the clock between two workers, because a jump could expire the lease of a job that it has resumed.
func (s scene) skip(worker *process, by time.Duration) *process {
	worker.stop()
	s.advance(by)
	return s.startWorker(1)
}

// killedAfterEveryStep loses more leases than the default retry policy allows without progress.
func killedAfterEveryStep(s scene) {
	names, never := strings.Fields("a b c d e f g h i j"), newGate(s.t)
	var actions []action
	for i, name := range names {
		actions = append(actions, doRun(name), never.action().in(uint32(i+1)))
	}
	s.createScript("job", actions...)
	for i, current := range names {
		worker := s.startWorker(1)
		worker.awaitEvent(string(never), "waiting")
		check(s.t, syscall.Kill(-worker.Cmd.Process.Pid, syscall.SIGKILL))
		<-worker.Exited
		worker.expectCalls(current, fmt.Sprint("ran ", i+1))
		for _, recorded := range names[:i] {
			worker.expectCalls(recorded, "")
		}
		s.advance(2 * longLease)
	}
	worker := s.startWorker(1)
	s.awaitScript("job", succeededAfter(len(names), "LOST"), strings.Join(names, " "))
	worker.stop()
	for _, recorded := range names {
		worker.expectCalls(recorded, "")
	}
}

// recordingWithAStaleLease lets a lease expire during a step. No heartbeat is due, so only the refusal can stop the handler.
func recordingWithAStaleLease(s scene) {
	thaw := newGate(s.t)
	s.createScript("job", doRun("frozen", thaw.action().in(1), doText("stale").in(1)).swallowed(), doRun("later"))
	worker := s.startWorker(1)
	worker.awaitEvent(string(thaw), "waiting")
	s.advance(2 * longLease)
	thaw.open(s.t)
	s.awaitScript("job", succeededAfter(1, "LOST"), "frozen later")
	worker.stop()
	worker.expectCalls("frozen", "ran 1, ran 2")
	worker.expectCalls("later", "ran 2")
}

func signalsAndTimeouts(s scene) {
	proceed := newGate(s.t)
	s.createScript("job", doWait("early"), proceed.action(), doWait("leased"), doWait("late"),
		action{Do: "wait-any", Name: "decision", Signals: []string{"yes", "no"}})
	s.signal("job", "early", `"first"`)
	worker := s.startWorker(1)
	worker.awaitEvent(string(proceed), "waiting")
	s.signal("job", "leased", `"second"`)
	proceed.open(s.t)
	s.awaitSuspension("job", "late")
	s.skip(worker, 24*time.Hour)
	s.awaitSuspension("job", "decision")
	s.signal("job", "late", `"ignored"`)
	s.signal("job", "no", `"third"`)
	s.awaitScript("job", succeededAfter(2, "SNOOZED"), "first second timeout no=third")
}

// addedStepAndSwallowedSleep has new code from its second attempt on.
func addedStepAndSwallowedSleep(s scene) {
	s.createScript("job", doRun("added").in(2, 3), doRun("old"), doWait("deployed"), doSleep("month").swallowed(), doRun("last").swallowed())
	before := s.startWorker(1)
	s.awaitSuspension("job", "deployed")
	s.signal("job", "deployed", `"yes"`)
	s.awaitSuspension("job", "month")
	s.advance(29 * 24 * time.Hour)
	s.expectRecord("job", "RETRYING after 1 SNOOZED, 2 SNOOZED")
	after := s.skip(before, 24*time.Hour)
	s.awaitScript("job", succeededAfter(2, "SNOOZED"), "added old yes last")
	after.stop()
	for name, want := range map[string][2]string{"old": {"ran 1", ""}, "added": {"ran 2", ""}, "last": {"", "ran 3"}} {
		before.expectCalls(name, want[0])
		after.expectCalls(name, want[1])
	}
}

func childrenInOneSlot(s scene) {
	s.createScript("gather", doStart("a"), doStart("b", action{Do: "fail"}), doStart("c"), action{Do: "gather"})
	s.createScript("first", doStart("slow", doSleep("month")), doStart("fast"), action{Do: "first", Name: "race"}, action{Do: "result"})
	s.createScript("uncaught", doStart("bad", action{Do: "fail"}), action{Do: "result"})
	s.startWorker(1)
	s.awaitScript("gather", succeededAfter(1, "SNOOZED"), "a failed c")
	s.awaitScript("first", succeededAfter(1, "SNOOZED"), "fast fast")
	s.awaitScript("uncaught", "DEAD after 1 SNOOZED, 2 FAILED_FINAL", "broken")
	slow := s.journal(s.execution("first"))[0].GetChildJobId()
	await(s.t, "the unfinished child is cancelled", func() bool { return strings.HasPrefix(record(s.execution(slow)), "CANCELLED") })
}

// childKeys checks that a child's keys derive from what a restore keeps: its parent's execution id and its name.
func childKeys(s scene) {
	s.createScript("job", doStart("ship", doRun("label", action{Do: "key"})), action{Do: "result"})
	s.startWorker(1)
	scope := idhash.Derive("child-key-scope", s.execution("job").GetId(), "ship", "0")
	key := sha256.Sum256([]byte(scope + "\x00label"))
	s.awaitScript("job", succeededAfter(1, "SNOOZED"), fmt.Sprintf("step:%x label ship", key[:16]))
}

func lostJournalResponses(s scene) {
	s.createScript("job", doRun("charge"), doStart("parcel"), action{Do: "result"})
	faults := []*fault{loseResponse(recordJournal, "charge"), loseResponse(recordJournal, "parcel"), loseResponse(loadJournal, "")}
	worker := s.startWorker(1, faults...)
	s.awaitScript("job", succeededAfter(1, "SNOOZED"), "charge parcel")
	worker.stop()
	worker.expectCalls("charge", "ran 1")
	for _, f := range faults {
		f.expectHit(s.t)
	}
	if count := s.countJobs(); count != 2 {
		s.t.Errorf("the server has %d jobs, want a parent and a child", count)
	}
}

// failingSteps checks that a handler can catch its function's error, but not a misuse.
func failingSteps(s scene) {
	s.createScript("retried", doRun("flaky", action{Do: "fail"}).swallowed(), doRun("flaky"))
	s.createScript("changed", doRun("changed").in(1), doStart("child"), action{Do: "result"}, doSleep("changed").swallowed())
	misuses := map[string][]action{
		"repeated": {doRun("repeated"), doRun("repeated").swallowed()},
		"outer":    {doRun("outer", doRun("inner")).swallowed()},
		"huge":     {doRun("huge", action{Do: "text", Name: "x", Repeat: client.MaxResult}).swallowed()},
	}
	for id, actions := range misuses {
		s.createScript(id, actions...)
	}
	s.startWorker(1)
	s.awaitScript("retried", "SUCCEEDED after 1 SUCCEEDED", "flaky")
	s.awaitScript("changed", "DEAD after 1 SNOOZED, 2 FAILED_FINAL", "changed")
	for id := range misuses {
		s.awaitScript(id, "DEAD after 1 FAILED_FINAL", id)
	}
}

func TestAJournalAndItsKeysAreTheSameInEveryLanguage(t *testing.T) {
	t.Parallel()
	const suffix = ` naïve "<&>" 🔔`
	node := startNode(t)
	o := observe(t, node)
	var actions []action
	for _, lang := range languages {
		actions = append(actions, doRun(lang.name+suffix, action{Do: "key"}), doWait(lang.name))
	}
	for _, reader := range languages {
		o.createScript(reader.name, actions...)
		var want []string
		for _, lang := range languages {
			worker := scene{o, lang, node}.startWorker(1)
			o.awaitSuspension(reader.name, lang.name)
			worker.stop()
			o.signal(reader.name, lang.name, `"next"`)
			key := sha256.Sum256([]byte(o.execution(reader.name).GetId() + "\x00" + lang.name + suffix))
			want = append(want, fmt.Sprintf("step:%x %s next", key[:16], lang.name+suffix))
		}
		worker := scene{o, reader, node}.startWorker(1)
		o.awaitScript(reader.name, succeededAfter(len(languages), "SNOOZED"), strings.Join(want, " "))
		worker.stop()
		for _, lang := range languages {
			worker.expectCalls(lang.name+suffix, "")
		}
	}
}
