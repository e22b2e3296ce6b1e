package notify

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

type destinationFunc func(context.Context, *Message) error

func (f destinationFunc) Send(ctx context.Context, m *Message) error { return f(ctx, m) }

func TestSharedNotifiersSendEachMessageOnceAndReplaceEachOther(t *testing.T) {
	s, subjects := clienttest.Start(t), make(chan string, 100)
	working := Config{Sharing: &Sharing{}, Destination: destinationFunc(func(_ context.Context, m *Message) error {
		subjects <- m.Subject()
		return nil
	})}
	expect := func(want string) {
		t.Helper()
		await(t, "a message arrives", func() bool { return len(subjects) > 0 })
		if got := <-subjects; got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	var fixed, tried atomic.Bool
	failUntil(s, &fixed)
	create(t, s, client.Job{ID: "backup", Schedule: client.Every(time.Minute)})
	s.Advance(time.Minute)

	start(t, s, Config{Sharing: &Sharing{}, Destination: destinationFunc(func(context.Context, *Message) error {
		tried.Store(true)
		return errors.New("this host cannot reach the destination")
	})})
	await(t, "the first host has failed to send", tried.Load)
	stopSecond, stopThird := start(t, s, working), start(t, s, working)
	expect("Job backup failed")
	create(t, s, client.Job{ID: "report"})
	s.Advance(2 * time.Minute)
	expect("Job report failed")

	stopSecond()
	stopThird()
	fixed.Store(true)
	s.Advance(time.Minute)
	start(t, s, working)
	expect("Job backup recovered after 3 failed runs")
}

func TestTheLockOfADeadSenderExpires(t *testing.T) {
	s, config := clienttest.Start(t), Config{Consumer: "n", Sharing: &Sharing{}}
	dead, other := newSharedStore(s.Client(), config, quiet), newSharedStore(s.Client(), config, quiet)
	check(t, dead.save(t.Context(), &incidents{List: []*incident{{JobID: "a"}}}, true))
	var got incidents
	if err := other.save(t.Context(), &got, true); !errors.Is(err, errConflict) {
		t.Fatalf("a second sender: %v", err)
	}
	if check(t, other.read(t.Context(), &got)); !other.isLocked() {
		t.Fatal("the lock is free during a delivery")
	}
	other.since = other.since.Add(-lockTimeout)
	check(t, other.load(t.Context(), &got, 0))
	if check(t, other.save(t.Context(), &got, true)); len(got.List) != 1 {
		t.Errorf("the incidents are %v", got.List)
	}
}

func TestADamagedOrDeletedSharedJobIsReplaced(t *testing.T) {
	s := clienttest.Start(t)
	create(t, s, client.Job{ID: "n", Schedule: client.Every(time.Hour), Payload: []byte("not gzip")})
	store, state := newSharedStore(s.Client(), Config{Consumer: "n", Sharing: &Sharing{}}, quiet), &incidents{Seen: []string{"event"}}
	for range 2 {
		var got incidents
		check(t, store.load(t.Context(), state, 0))
		check(t, store.save(t.Context(), state, true))
		if check(t, newSharedStore(s.Client(), Config{Consumer: "n", Sharing: &Sharing{}}, quiet).read(t.Context(), &got)); len(got.Seen) != 1 {
			t.Errorf("the job holds %+v", got)
		}
		_, err := s.Client().DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "n"})
		check(t, err)
	}
}

// host is a shared Notifier that a test drives step by step.
type host struct {
	*Notifier
	t *testing.T
	// sent has the kind and the recipients of each call of the destination, which returns err.
	sent []string
	err  error
}

// newHost returns a host that knows the jobs in mailTo, and chooses fallback for the others.
func newHost(t *testing.T, c *client.Client, mailTo map[string][]string, fallback ...string) *host {
	h := &host{t: t}
	knows := func(id string) bool { _, ok := mailTo[id]; return ok }
	var err error
	h.Notifier, err = New(c, Config{
		Consumer: "n", ConsoleURL: "https://jobs.example", Logger: quiet, Sharing: &Sharing{KnowsJob: knows},
		Recipients: func(job *carillonv1.Job) []string {
			if knows(job.GetId()) {
				return mailTo[job.GetId()]
			}
			return fallback
		},
		Destination: destinationFunc(func(_ context.Context, m *Message) error {
			h.sent = append(h.sent, fmt.Sprint(m.Kind, m.Recipients))
			return h.err
		}),
	})
	check(t, err)
	return h
}

var toAda = map[string][]string{"a": {"ada"}, "b": {"ada"}}

func failureOf(job string) []*client.Event {
	return []*client.Event{{Id: rand.Text(), Type: carillonv1.EventType_EVENT_TYPE_DEAD, JobId: job}}
}

func successOf(job string) []*client.Event {
	return []*client.Event{{Id: rand.Text(), Type: carillonv1.EventType_EVENT_TYPE_SUCCEEDED, JobId: job}}
}

// sends handles events, and checks which messages that causes.
func (h *host) sends(events []*client.Event, want ...string) {
	h.t.Helper()
	h.sent = nil
	if check(h.t, h.handle(h.t.Context(), events)); !slices.Equal(h.sent, want) {
		h.t.Fatalf("sent %q, want %q", h.sent, want)
	}
}

// edit changes the oldest shared incident.
func (h *host) edit(change func(*incident)) {
	check(h.t, h.update(h.t.Context(), func() {
		change(h.incidents.List[0])
		h.incidents.changed = true
	}))
}

func TestAHostLeavesTheLockToOthersAfterAFailedSend(t *testing.T) {
	c := clienttest.Start(t).Client()
	hanging, healthy := newHost(t, c, toAda), newHost(t, c, toAda)
	hanging.err = context.DeadlineExceeded
	events := failureOf("a")
	for range 2 {
		if err := hanging.handle(t.Context(), events); !errors.Is(err, hanging.err) || len(hanging.sent) != 1 {
			t.Fatalf("after %d sends: %v", len(hanging.sent), err)
		}
		hanging.lastDelivery = hanging.lastDelivery.Add(time.Hour) // however slow the test is
	}
	healthy.sends(nil, "failed[ada]")
	hanging.err, hanging.lastDelivery = nil, time.Now().Add(-outageInterval)
	hanging.sends(failureOf("b"), "failed[ada]")
}

func TestAHostThatMayNotReadPayloadsStillSends(t *testing.T) {
	s := clienttest.Start(t)
	withToken := func(name string, readPayloads bool) *client.Client {
		token, err := s.Client().CreateToken(t.Context(), &carillonv1.CreateTokenRequest{
			Name: name, Grants: []*carillonv1.Grant{{Role: carillonv1.Role_ROLE_ADMIN, ReadPayloads: readPayloads}},
		})
		check(t, err)
		return s.NewClient(client.WithToken(token.GetSecret()))
	}
	limited, full := newHost(t, withToken("limited", false), toAda), newHost(t, withToken("full", true), toAda)
	_, err := full.client.SetAuthMode(t.Context(), &carillonv1.SetAuthModeRequest{Mode: carillonv1.AuthMode_AUTH_MODE_ENFORCE})
	check(t, err)
	full.sends(failureOf("a"), "failed[ada]")
	limited.sends(failureOf("b"), "failed[ada]")
	limited.sends(failureOf("b"))
	limited.sends(successOf("b"), "recovered[ada]")
	full.sends(successOf("a"), "recovered[ada]")
}

func TestAnOpenIncidentFollowsEditedRecipients(t *testing.T) {
	c := clienttest.Start(t).Client()
	before, after := newHost(t, c, toAda), newHost(t, c, map[string][]string{"a": {"bob"}})
	check(t, before.record(t.Context(), failureOf("a")))
	after.sends(nil, "failed[bob]")
	after.sends(failureOf("a"))
	after.sends(successOf("a"), "recovered[bob]")
}

func TestAHostWithAnOlderFileLeavesAMessageToTheOthers(t *testing.T) {
	for name, test := range map[string]struct {
		mailTo   map[string][]string
		fallback []string
		// If no other host sends the message within timeout, this one sends last.
		timeout time.Duration
		last    []string
	}{
		"unknown job":                    {fallback: []string{"ops"}, timeout: handoverTimeout, last: []string{"failed[ops]"}},
		"unknown job without a fallback": {timeout: rejectionLifetime},
		"job without recipients":         {mailTo: map[string][]string{"a": nil, "b": nil}, timeout: handoverTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			c := clienttest.Start(t).Client()
			older, newer := newHost(t, c, test.mailTo, test.fallback...), newHost(t, c, toAda)
			waited := func(d time.Duration) {
				older.edit(func(in *incident) { in.UnclaimedSince = in.UnclaimedSince.Add(-d) })
			}
			older.sends(failureOf("a"))
			waited(test.timeout - time.Minute)
			older.sends(nil)
			newer.sends(nil, "failed[ada]")

			older.sends(successOf("a"))
			newer.sends(nil, "recovered[ada]")

			older.edit(func(in *incident) { in.Opened = time.Time{} }) // it expires
			older.sends(failureOf("b"))
			waited(test.timeout)
			older.sends(nil, test.last...)
			newer.sends(nil)
		})
	}
}

func TestJobsThatTheRecordingHostLacksGetTheirOwnMessages(t *testing.T) {
	c, mailTo := clienttest.Start(t).Client(), map[string][]string{}
	var events []*client.Event
	var want []string
	for i := range maxUnknownPerQueue + 2 {
		job := fmt.Sprint(i)
		mailTo[job], events = []string{job}, append(events, failureOf(job)...)
		if i < maxUnknownPerQueue {
			want = append(want, fmt.Sprintf("failed[%d]", i))
		}
	}
	newHost(t, c, nil).sends(events)
	newHost(t, c, mailTo).sends(nil, append(want, fmt.Sprintf("failed[%d %d]", maxUnknownPerQueue, maxUnknownPerQueue+1))...)
}

func TestASharedMessageShowsAJobsErrorOnlyToItsRecipients(t *testing.T) {
	for name, test := range map[string]struct {
		last []string
		want string
	}{
		"same recipients":  {[]string{"ada"}, "exit status 1"},
		"other recipients": {[]string{"bob"}, "(hidden, because these jobs have different recipients)"},
		"no recipients":    {nil, "(hidden, because these jobs have different recipients)"},
	} {
		t.Run(name, func(t *testing.T) {
			s := clienttest.Start(t)
			var fixed atomic.Bool
			failUntil(s, &fixed)
			create(t, s, client.Job{ID: "b"})
			s.Advance(time.Minute)
			h := newHost(t, s.Client(), map[string][]string{"a": {"ada"}, "b": test.last})
			var got *Message
			h.config.Destination = destinationFunc(func(_ context.Context, m *Message) error {
				got = m
				return nil
			})
			for e, err := range s.Client().ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{}) {
				check(t, err)
				last := problem{JobID: "b", ExecutionID: e.GetId(), Attempt: 1}
				h.incidents.List = []*incident{{Kind: Failed, Jobs: []string{"a", "b"}, Unreported: 2, Last: last}}
			}
			if check(t, h.deliverDue(t.Context())); got.Error != test.want {
				t.Errorf("%q got the error %q", got.Recipients, got.Error)
			}
		})
	}
}

func TestMessagesAreNotDiscardedWhileAnotherHostRetriesThem(t *testing.T) {
	c := clienttest.Start(t).Client()
	older, newer := newHost(t, c, map[string][]string{"a": nil, "b": nil}), newHost(t, c, toAda)
	older.sends(slices.Concat(failureOf("a"), failureOf("b")))
	check(t, older.update(t.Context(), func() {
		for _, in := range older.incidents.List {
			in.UnclaimedSince, older.incidents.changed = in.UnclaimedSince.Add(-handoverTimeout), true
		}
	}))
	newer.err = errors.New("the mail server is down")
	if err := newer.handle(t.Context(), nil); !errors.Is(err, newer.err) {
		t.Fatalf("during the outage: %v", err)
	}
	older.sends(nil)
	newer.err, newer.lastDelivery = nil, time.Time{}
	newer.sends(nil, "failed[ada]", "failed[ada]")
}

func TestCancellingExecutionsDoesNotEndTheSharing(t *testing.T) {
	c := clienttest.Start(t).Client()
	first, second := newHost(t, c, toAda), newHost(t, c, toAda)
	first.sends(failureOf("a"), "failed[ada]")
	_, err := c.TriggerJob(t.Context(), &carillonv1.TriggerJobRequest{Id: "n"})
	check(t, err)
	_, err = c.CancelExecutions(t.Context(), &carillonv1.CancelExecutionsRequest{Filter: &carillonv1.JobFilter{Queue: "default"}})
	check(t, err)
	events := slices.Concat(successOf("a"), failureOf("b"))
	second.sends(events, "recovered[ada]", "failed[ada]")
	first.sends(events)
}

func TestAHostStillSendsIfTheSharedJobCannotBeChanged(t *testing.T) {
	s := clienttest.Start(t)
	create(t, s, client.Job{ID: "n"})
	s.Advance(time.Second)
	h := newHost(t, s.Client(), toAda)
	h.sends(failureOf("a"), "failed[ada]")
	h.sends(failureOf("a"))
	h.sends(successOf("a"), "recovered[ada]")
}

func TestSharedIncidentsCannotAddRecipients(t *testing.T) {
	h := newHost(t, clienttest.Start(t).Client(), map[string][]string{"a": {"Ada <ada@example.com>", "bob@example.com"}})
	server := startMailServer(t, Plaintext)
	h.config.Destination = server.email(t, EmailConfig{})
	both := []string{"ada@example.com", "bob@example.com"}
	for deferred, want := range map[string][]string{"ada@example.com": both[:1], "eve@example.com": both} {
		check(t, h.record(t.Context(), failureOf("a")))
		h.edit(func(in *incident) { in.Recipients, in.Resend = []string{deferred}, true })
		check(t, h.deliverDue(t.Context()))
		if got := server.next(t).to; !slices.Equal(got, want) {
			t.Errorf("a message that was deferred for %s went to %q", deferred, got)
		}
	}
}

func TestOversizedSharedStateKeepsOnlyUnsentMessages(t *testing.T) {
	c := clienttest.Start(t).Client()
	store := newSharedStore(c, Config{Consumer: "n", Sharing: &Sharing{}}, quiet)
	state := &incidents{List: []*incident{{JobID: "unsent", Unreported: 1}, {JobID: "recovered", RecoveryID: "e"}, {RecoveryID: "e", Closed: true}}}
	stored := func(reported int) []*incident {
		for range reported { // each adds over 1 KiB that cannot be compressed
			in := &incident{}
			for range 64 {
				in.Jobs = append(in.Jobs, rand.Text())
			}
			state.List = append(state.List, in)
		}
		var got incidents
		check(t, store.save(t.Context(), state, true))
		check(t, newSharedStore(c, Config{Consumer: "n", Sharing: &Sharing{}}, quiet).read(t.Context(), &got))
		return got.List
	}
	if got := stored(200); len(got) != 203 {
		t.Errorf("below the limit, %d incidents are kept", len(got))
	}
	if got := stored(56); len(got) != 2 || got[0].JobID != "unsent" || got[1].JobID != "recovered" {
		t.Errorf("above the limit, %d incidents are kept", len(got))
	}
}

func TestASuccessFromBeforeAFailureIsNoRecovery(t *testing.T) {
	now := time.Now()
	s := incidents{List: []*incident{{JobID: "a", Last: problem{Time: now}}}}
	if s.recover(&client.Event{Id: "late", JobId: "a", Time: timestamppb.New(now.Add(-time.Second))}); s.List[0].RecoveryID != "" {
		t.Error("the incident has ended")
	}
}
