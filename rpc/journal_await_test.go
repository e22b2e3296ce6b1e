package rpc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func awaitRequest(lease *carillonv1.Lease, wait time.Duration, names ...string) *carillonv1.AwaitJournalRequest {
	return &carillonv1.AwaitJournalRequest{Id: lease.ExecutionId, LeaseToken: lease.LeaseToken, Names: names, Wait: durationpb.New(wait)}
}

func (s *scene) awaitEntries(lease *carillonv1.Lease, wait time.Duration, names ...string) (*carillonv1.AwaitJournalResponse, error) {
	return s.AwaitJournal(s.t.Context(), awaitRequest(lease, wait, names...))
}

func (s *scene) sendSignal(lease *carillonv1.Lease, name string, payload []byte) {
	must(s.SignalExecution(s.t.Context(), &carillonv1.SignalExecutionRequest{Id: lease.ExecutionId, Name: name, Payload: payload}))
}

// outcomesOf describes entries as name:finish_order.
func outcomesOf(entries []*carillonv1.JournalEntry) string {
	var texts []string
	for _, e := range entries {
		texts = append(texts, fmt.Sprintf("%s:%d", e.Name, e.FinishOrder))
	}
	return strings.Join(texts, " ")
}

func TestAwaitJournalFinishesEntriesInTheOrderOfTheirEvents(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{})
	recorded := s.recordEntries(lease,
		`"name":"late","wait":{"signals":["b"]}`, `"name":"timer","sleep":{"duration":"2s"}`, `"name":"early","wait":{"signals":["a"]}`,
		`"name":"open","wait":{"signals":["c"]}`, `"name":"run","run":{"resultText":"12345"}`)
	st := recorded[4].Status
	if st.LastOrder != 5 || st.FreeEntries != 1995 || st.FreeBytes != 8<<20-8 || st.Time.AsTime().UnixMilli() != s.b.now {
		t.Errorf("the status is %v", st)
	}
	before := s.b.commands
	if res := must(s.awaitEntries(lease, 0, "late", "timer", "not recorded")); len(res.Entries) > 0 || s.b.commands != before {
		t.Errorf("got %v after %d commands", res, s.b.commands-before)
	}
	s.b.pass(1999)
	s.sendSignal(lease, "a", nil)
	s.b.pass(1)
	s.sendSignal(lease, "b", nil) // at the timer's deadline, and therefore after it
	before = s.b.commands
	for range 2 {
		res := must(s.awaitEntries(lease, time.Minute, "late", "open", "timer", "early", "run", "late"))
		if got := outcomesOf(res.Entries); got != "run:5 early:8 timer:9 late:10" || res.Status.LastOrder != 10 || s.b.commands != before+1 {
			t.Errorf("got %s and %v after %d commands", got, res.Status, s.b.commands-before)
		}
	}
}

func TestAwaitJournalWakesWithoutDelay(t *testing.T) {
	for name, c := range map[string]struct {
		act  func(*scene, *carillonv1.Lease)
		want string
	}{
		"signal":    {func(s *scene, l *carillonv1.Lease) { s.sendSignal(l, "go", nil) }, "wait:5"},
		"child":     {func(s *scene, _ *carillonv1.Lease) { must(s.finish(s.claimAll()[0], &carillonv1.Succeeded{})) }, "child:4"},
		"lease end": {func(s *scene, l *carillonv1.Lease) { must(s.finish(l, &carillonv1.Released{})) }, "the lease has ended"},
		"clock": {func(s *scene, _ *carillonv1.Lease) {
			s.b.pass(5000)
			s.b.journals.WakeAll()
		}, "sleep:4"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newScene(t, 1)
				lease := s.claimOne(&carillonv1.JobSpec{})
				s.recordEntries(lease,
					`"name":"wait","wait":{"signals":["go"]}`, `"name":"child","child":{}`, `"name":"sleep","sleep":{"duration":"5s"}`)
				s.b.pass(1)
				got, start := make(chan string), time.Now()
				go func() {
					res, err := s.awaitEntries(lease, time.Minute, "wait", "child", "sleep")
					got <- fmt.Sprint(outcomesOf(res.GetEntries()), " ", err)
				}()
				synctest.Wait()
				c.act(s, lease)
				if text := <-got; !strings.Contains(text, c.want) || time.Since(start) != 0 {
					t.Errorf("got %q after %v, want %q at once", text, time.Since(start), c.want)
				}
			})
		})
	}
}

// bubbleClock follows the clock of a synctest bubble.
type bubbleClock struct {
	start   time.Time
	startMS int64
}

func (c bubbleClock) NowMS() int64 { return c.startMS + time.Since(c.start).Milliseconds() }

func TestAwaitJournalEndsASleepWhenTheLeadersClockReachesItsDeadline(t *testing.T) {
	for lagMS, wantCommands := range map[int64]int{0: 1, 7: 2} {
		synctest.Test(t, func(t *testing.T) {
			s := newScene(t, 1)
			lease := s.claimOne(&carillonv1.JobSpec{})
			s.recordEntries(lease, `"name":"nap","sleep":{"duration":"0.020s"}`)
			clock, before := bubbleClock{time.Now(), s.b.now + lagMS}, s.b.commands
			s.workerHandlers.Clock = clock
			s.b.fail = func(uint32, *storagev1.Command) error {
				s.b.now = clock.NowMS() - lagMS
				return nil
			}
			res := must(s.awaitEntries(lease, time.Minute, "nap"))
			took := time.Since(clock.start)
			if outcomesOf(res.Entries) != "nap:2" || took != 20*time.Millisecond || s.b.commands-before != wantCommands {
				t.Errorf("with a lag of %d ms, got %v after %v and %d commands", lagMS, res, took, s.b.commands-before)
			}
		})
	}
}

func TestAwaitJournalEndsAtItsLimitOrWithItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 1)
		lease := s.claimOne(&carillonv1.JobSpec{})
		s.recordEntries(lease, `"name":"x","wait":{"signals":["go"]}`)
		start, before := time.Now(), s.b.commands
		res := must(s.awaitEntries(lease, limits.MaxWait, "x"))
		if len(res.Entries) > 0 || time.Since(start) != limits.MaxWait || s.b.commands != before {
			t.Errorf("got %v after %v", res, time.Since(start))
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		wantCode(t, errorAlone(s.AwaitJournal(ctx, awaitRequest(lease, time.Minute, "x"))), connect.CodeDeadlineExceeded)

		stopping := make(chan struct{})
		s.workerHandlers.Stopping = stopping
		time.AfterFunc(time.Second, func() { close(stopping) })
		wantCode(t, errorAlone(s.awaitEntries(lease, time.Minute, "x")), connect.CodeUnavailable)
	})
}

func TestAwaitJournalNoticesAChangeWhoseReportWasLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 1)
		s.b.shard(1).journals = nil
		lease := s.claimOne(&carillonv1.JobSpec{})
		s.recordEntries(lease, `"name":"x","wait":{"signals":["go"]}`)
		start := time.Now()
		time.AfterFunc(time.Millisecond, func() { s.sendSignal(lease, "go", nil) })
		if res := must(s.awaitEntries(lease, time.Minute, "x")); len(res.Entries) != 1 || time.Since(start) != time.Second {
			t.Errorf("got %v after %v", res, time.Since(start))
		}
	})
}

func TestAwaitJournalReturnsLargeValuesInOrderOverSeveralCalls(t *testing.T) {
	const n = 15
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{})
	names := numberedTexts("%d", n)
	s.recordEntries(lease, numberedTexts(`"name":"%[1]d","wait":{"signals":["%[1]d"]}`, n)...)
	slices.Reverse(names)
	for _, name := range names {
		s.sendSignal(lease, name, make([]byte, limits.MaxResultBytes))
	}
	for calls := 1; len(names) > 0; calls++ {
		res := must(s.awaitEntries(lease, 0, names...))
		got := len(res.Entries)
		if got == 0 || got == n || res.SizeVT() > 4<<20 || res.Status.LastOrder != res.Entries[got-1].FinishOrder {
			t.Fatalf("call %d returned %s and %v", calls, outcomesOf(res.Entries), res.Status)
		}
		for _, e := range res.Entries {
			if e.Name != names[0] || len(e.Result) != limits.MaxResultBytes {
				t.Fatalf("call %d returned %s, but %q is next", calls, outcomesOf(res.Entries), names[0])
			}
			names = names[1:]
		}
	}
}

func TestAwaitJournalFinishesMoreSleepsThanOneCommandCan(t *testing.T) {
	s := newScene(t, 1)
	lease := s.claimOne(&carillonv1.JobSpec{})
	entries := numberedTexts(`"name":"%d","sleep":{"duration":"1s"}`, 1001)
	s.recordEntries(lease, entries[:1000]...)
	s.recordEntries(lease, entries[1000])
	s.b.pass(1000)
	res := must(s.awaitEntries(lease, 0, numberedTexts("%d", limits.MaxAwaitedNames)...))
	byPosition := func(a, b *carillonv1.JournalEntry) int { return int(a.Position) - int(b.Position) }
	if len(res.Entries) != 1001 || !slices.IsSortedFunc(res.Entries, byPosition) {
		t.Errorf("got %d entries: %.100s", len(res.Entries), outcomesOf(res.Entries))
	}
}

func TestAwaitJournalNamesWhatIsWrong(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{})
	s.recordEntries(lease, `"name":"x","wait":{"signals":["go"]}`)
	for _, names := range [][]string{nil, {""}, {"x", "typo"}, numberedTexts("%d", limits.MaxAwaitedNames+1)} {
		wantViolation(t, errorAlone(s.awaitEntries(lease, time.Second, names...)), "names")
	}
	wantViolation(t, errorAlone(s.awaitEntries(lease, limits.MaxWait+time.Millisecond, "x")), "wait")

	s.recordEntries(lease, numberedTexts(`"name":"%d","run":{"resultText":"`+strings.Repeat("x", limits.MaxResultBytes)+`"}`, 30)...)
	s.sendSignal(lease, "go", make([]byte, limits.MaxResultBytes))
	if res := must(s.awaitEntries(lease, 0, "x", "0")); outcomesOf(res.Entries) != "0:2" {
		t.Errorf("got %s", outcomesOf(res.Entries))
	}
	_, err := s.awaitEntries(lease, 0, "x")
	if connect.CodeOf(answered(err)) != connect.CodeInvalidArgument || !strings.Contains(err.Error(), "do not fit") {
		t.Errorf("a payload that does not fit gives %v", err)
	}
}

func TestAwaitJournalIsALongPoll(t *testing.T) {
	s, pools := newScene(t, 1), call.NewPools()
	lease := s.claimOne(&carillonv1.JobSpec{})
	s.recordEntries(lease, `"name":"x","run":{}`)
	if pools.ForWait(awaitRequest(lease, time.Second, "x")) != &pools.Results || pools.ForWait(awaitRequest(lease, 0, "x")) != nil {
		t.Error("the call must take a slot if and only if it waits")
	}
	var stop func()
	for range backend.MaxJournalWaiters {
		_, stop, _ = s.b.journals.Watch(nil)
	}
	if _, err := s.awaitEntries(lease, time.Second, "x"); !errors.As(err, new(*shard.Overloaded)) {
		t.Errorf("got %v on a full node", err)
	}
	stop()
	must(s.awaitEntries(lease, time.Second, "x"))
}

func TestAwaitJournalOverREST(t *testing.T) {
	s := newScene(t, 2)
	a, lease := newAPI(t, s.b, Options{}), s.claimOne(&carillonv1.JobSpec{})
	s.recordEntries(lease, `"name":"x","wait":{"signals":["go"]}`)
	s.sendSignal(lease, "go", []byte("[1]"))
	body := `{"leaseToken":"` + lease.LeaseToken + `","names":["x"],"wait":"5s","payloadFormat":"json"}`
	res := a.do("POST", "/v1/executions/"+lease.ExecutionId+"/await-journal", body)
	a.want(res, 200, `"resultJson":[1]`, `"finishOrder":3`, `"lastOrder":3`)
}
