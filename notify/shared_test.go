package notify

import (
	"context"
	"errors"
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
	s, config := clienttest.Start(t), Config{Consumer: "n"}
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
	create(t, s, client.Job{ID: "n", Schedule: client.After(time.Hour), Payload: []byte("not gzip")})
	store, state := newSharedStore(s.Client(), Config{Consumer: "n"}, quiet), &incidents{Seen: []string{"event"}}
	for range 2 {
		var got incidents
		check(t, store.load(t.Context(), state, 0))
		check(t, store.save(t.Context(), state, true))
		if check(t, newSharedStore(s.Client(), Config{Consumer: "n"}, quiet).read(t.Context(), &got)); len(got.Seen) != 1 {
			t.Errorf("the job holds %+v", got)
		}
		_, err := s.Client().DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "n"})
		check(t, err)
	}
}

func TestSharedIncidentsCannotAddRecipients(t *testing.T) {
	sharing := &Sharing{KnownRecipients: func() []string { return []string{"Ada <ada@example.com>"} }}
	email := startMailServer(t, Plaintext).email(t, EmailConfig{})
	for name, isKnown := range map[string]bool{"Ada <ada@example.com>": true, "ada@example.com": true, "bob@example.com": false} {
		if err := sharing.checkRecipients(&Message{Recipients: []string{name}}, email); errors.Is(err, ErrRejected) == isKnown {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestASuccessFromBeforeAFailureIsNoRecovery(t *testing.T) {
	now := time.Now()
	s := incidents{List: []*incident{{JobID: "a", Last: problem{Time: now}}}}
	if s.recover(&client.Event{Id: "late", JobId: "a", Time: timestamppb.New(now.Add(-time.Second))}); s.List[0].RecoveryID != "" {
		t.Error("the incident has ended")
	}
}
