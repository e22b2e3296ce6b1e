package fsm

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	entryRun    = storagev1.JournalKind_JOURNAL_KIND_RUN
	entrySleep  = storagev1.JournalKind_JOURNAL_KIND_SLEEP
	entryWait   = storagev1.JournalKind_JOURNAL_KIND_WAIT
	entryChild  = storagev1.JournalKind_JOURNAL_KIND_CHILD
	entrySignal = storagev1.JournalKind_JOURNAL_KIND_SIGNAL
)

func durableRun(name, value string) *storagev1.JournalWrite {
	return &storagev1.JournalWrite{Name: name, Kind: entryRun, Value: []byte(value)}
}

// durableFailure is a failed call of a function that may fail 3 times, and is retried after 5 s and then after 8 s.
func durableFailure(name string, attempt uint32, nonRetryable bool) *storagev1.JournalWrite {
	return &storagev1.JournalWrite{
		Name: name, Failure: &storagev1.StepFailure{Attempt: attempt, Error: "no truck", NonRetryable: nonRetryable},
		Policy: &storagev1.StepPolicy{MaxAttempts: 3, InitialBackoffMs: 5000, MaxBackoffMs: 8000},
	}
}

func durableFinish(names ...string) *storagev1.JournalWrite {
	return &storagev1.JournalWrite{Finish: names, FinishRows: bound.MaxBatch}
}

// failedStepReport ends an attempt permanently, because of the failure of a function.
func failedStepReport(e *storagev1.Execution, name string) *storagev1.Completion {
	return &storagev1.Completion{
		ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_FAILED_FINAL, FailedStep: name,
	}
}

func durableSleep(name string, ms int64) *storagev1.JournalWrite {
	return &storagev1.JournalWrite{Name: name, Kind: entrySleep, DelayMs: ms, HasDelay: true}
}

// durableWait waits for the signal with its own name, or for one of the others. A timeout of 0 means none.
func durableWait(name string, timeoutMS int64, others ...string) *storagev1.JournalWrite {
	return &storagev1.JournalWrite{Name: name, Kind: entryWait, DelayMs: timeoutMS, HasDelay: timeoutMS != 0, Signals: append([]string{name}, others...)}
}

// durableChild starts a job that is due at once, and has the name as its payload.
func durableChild(name string) *storagev1.JournalWrite {
	return &storagev1.JournalWrite{Name: name, Kind: entryChild, Child: &storagev1.CreateJob{
		Schedule: &storagev1.Schedule{}, Template: &storagev1.Template{Queue: "q", Payload: []byte(name)},
	}}
}

// writesUnder returns a command with copies of the writes, under the lease e.
func writesUnder(e *storagev1.Execution, writes ...*storagev1.JournalWrite) *storagev1.Command {
	batch := (&storagev1.JournalWrites{Items: writes}).CloneVT()
	for _, w := range batch.Items {
		w.ExecutionId, w.Fencing = keys.ExecutionID(e), e.Fencing
	}
	return &storagev1.Command{JournalWrites: batch}
}

func awaitReport(e *storagev1.Execution, all bool, names ...string) *storagev1.Completion {
	return &storagev1.Completion{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SNOOZED, Awaits: names, AwaitsAll: all}
}

func hintedSignal(r rows.Reader, executionID, name, payload string) *storagev1.Command {
	_, hint, _ := query.Find(r, executionID)
	return &storagev1.Command{Signal: &storagev1.Signal{ExecutionId: executionID, Hint: hint, Name: name, Payload: []byte(payload)}}
}

func entryStateName(entry *storagev1.JournalEntry) string {
	return strings.ToLower(strings.TrimPrefix(entry.State.String(), "JOURNAL_STATE_"))
}

// entryOutcome describes an entry by its state, source, value and error, as far as it has them.
func entryOutcome(entry *storagev1.JournalEntry) string {
	text := fmt.Sprintln(entryStateName(entry), cmp.Or(entry.ReceivedSignal, entry.FinishedChild), string(entry.Value), entry.Error)
	return strings.Join(strings.Fields(text), " ")
}

func entryNames(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i))
	}
	return names
}

// durableShard drives durable steps as a leader and its workers would. Every command is followed by a verification.
type durableShard struct{ orderingShard }

// startOrder returns a shard with the job "order", and its first lease.
func startOrder(t *testing.T, change func(*storagev1.CreateJob)) (durableShard, *storagev1.Execution) {
	t.Helper()
	r := durableShard{newOrderingShard(t)}
	r.createJob("order", &storagev1.Schedule{}, change)
	r.now, _ = query.FirstTimer(r.s)
	return r, r.leaseOnly()
}

// leaseOnly leases the one execution that can start.
func (r durableShard) leaseOnly() *storagev1.Execution {
	r.t.Helper()
	leases := r.leaseAll()
	if len(leases) != 1 {
		r.t.Fatalf("got %d leases, want one: %v", len(leases), leases)
	}
	return leases[0]
}

// leaseChildren leases all that can start, and returns the leases by their names in their parents' journals.
func (r durableShard) leaseChildren() map[string]*storagev1.Execution {
	r.t.Helper()
	children := map[string]*storagev1.Execution{}
	for _, e := range r.leaseAll() {
		children[e.Parent.GetName()] = e
	}
	return children
}

// write sends a write, whose entry must have the entryOutcome want.
func (r durableShard) write(e *storagev1.Execution, w *storagev1.JournalWrite, want string) *storagev1.JournalEntry {
	r.t.Helper()
	entry := r.must(writesUnder(e, w)).Items[0].Entry
	if got := entryOutcome(entry); got != want {
		r.t.Fatalf("entry %q is %.200q, want %.200q", w.Name, got, want)
	}
	return entry
}

// writeEach sends a write for each name, in one command.
func (r durableShard) writeEach(e *storagev1.Execution, names []string, write func(name string) *storagev1.JournalWrite) []result.Item {
	r.t.Helper()
	var writes []*storagev1.JournalWrite
	for _, name := range names {
		writes = append(writes, write(name))
	}
	return r.must(writesUnder(e, writes...)).Items
}

// await ends an attempt with a wait for any of the names, which must leave the execution in the state want.
func (r durableShard) await(e *storagev1.Execution, want string, names ...string) *storagev1.Execution {
	r.t.Helper()
	r.must(reportCommand(awaitReport(e, false, names...)))
	return r.expectState(keys.ExecutionID(e), want)
}

// suspendOn writes an entry that is pending, and waits for it.
func (r durableShard) suspendOn(e *storagev1.Execution, w *storagev1.JournalWrite) *storagev1.JournalEntry {
	r.t.Helper()
	entry := r.write(e, w, "pending")
	r.await(e, "retrying", w.Name)
	return entry
}

func (r durableShard) signal(executionID, name, payload string) result.Item {
	r.t.Helper()
	return r.must(hintedSignal(r.s, executionID, name, payload)).Items[0]
}

func (r durableShard) setJobState(jobID string, s storagev1.JobState) {
	r.t.Helper()
	r.must(setState(&modelJob{id: jobID}, s))
}

// expectNothingOutlivesRetention checks that retention removes all journals and jobs.
func (r durableShard) expectNothingOutlivesRetention() {
	r.t.Helper()
	r.expectNoRowsAfter(2 * bound.DefaultDeadRetentionMS)
	r.expectNoRowsAfter(2*bound.DefaultDeadRetentionMS, keys.KindExtended, keys.KindJob, keys.KindEnded, keys.KindExpiry)
}

func requireNoJournalRows(t failer, r rows.Reader) {
	t.Helper()
	if key, _ := rows.First(r, keys.JournalAt(nil), keys.PrefixEnd(keys.JournalAt(nil))); key != nil {
		t.Fatalf("the journal row %q is left", key)
	}
}

// stateByKind keeps each kind of row in a memState of its own, which makes insertions cheap enough for 100,000 jobs.
type stateByKind []*memState

func copyByKind(from rows.Reader) (s stateByKind) {
	for range 256 {
		s = append(s, newMemState())
	}
	from.Scan(nil, nil, func(key, value []byte) bool {
		s.Set(key, value)
		return true
	})
	return s
}

func (s stateByKind) Get(key []byte) ([]byte, bool) { return s[key[0]].Get(key) }
func (s stateByKind) Set(key, value []byte)         { s[key[0]].Set(key, value) }
func (s stateByKind) Delete(key []byte)             { s[key[0]].Delete(key) }
func (s stateByKind) DeleteRange(start, end []byte) { s[start[0]].DeleteRange(start, end) }

func (s stateByKind) Scan(start, end []byte, fn func(key, value []byte) bool) {
	more := true
	for _, kind := range s {
		if more && len(kind.keys) > 0 {
			kind.Scan(start, end, func(key, value []byte) bool {
				more = fn(key, value)
				return more
			})
		}
	}
}
