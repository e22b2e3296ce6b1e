package notify

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

func contains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}

// reader is a Notifier that reads events only when a test expects messages.
type reader struct {
	*Notifier
	t    *testing.T
	sent []*Message
}

func newReader(t *testing.T, c *client.Client, config Config) *reader {
	r := &reader{t: t}
	config.ConsoleURL, config.Start, config.Logger = "https://jobs.example", &carillonv1.EventStart{Oldest: true}, quiet
	config.StateDir = t.TempDir()
	config.Destination = destinationFunc(func(_ context.Context, m *Message) error {
		r.sent = append(r.sent, m)
		return nil
	})
	var err error
	r.Notifier, err = New(c, config)
	check(t, err)
	return r
}

// expect checks the subjects of the messages since the last call, and returns their text.
func (r *reader) expect(want ...string) (text string) {
	r.t.Helper()
	check(r.t, r.Flush(r.t.Context(), time.Now().Add(time.Hour)))
	var got []string
	for _, m := range r.sent {
		got, text = append(got, m.exactSubject()), text+m.Text()
	}
	if r.sent = nil; !slices.Equal(got, want) {
		r.t.Fatalf("got %q, want %q", got, want)
	}
	return text
}

// asViewer enforces authentication, and returns a client that may read one queue without its payloads.
func asViewer(t *testing.T, s *clienttest.Server, queue string) *client.Client {
	with := func(name string, grant *carillonv1.Grant) *client.Client {
		token, err := s.Client().CreateToken(t.Context(), &carillonv1.CreateTokenRequest{Name: name, Grants: []*carillonv1.Grant{grant}})
		check(t, err)
		return s.NewClient(client.WithToken(token.GetSecret()))
	}
	viewer := with("viewer", &carillonv1.Grant{Role: carillonv1.Role_ROLE_VIEWER, Tenants: []string{"*"}, Queues: []string{queue}})
	admin := with("admin", &carillonv1.Grant{Role: carillonv1.Role_ROLE_ADMIN})
	_, err := admin.SetAuthMode(t.Context(), &carillonv1.SetAuthModeRequest{Mode: carillonv1.AuthMode_AUTH_MODE_ENFORCE})
	check(t, err)
	return viewer
}

// workUntil runs a worker that fails every payload but the empty one, for which it returns a list, and "good", until fixed is set.
func workUntil(s *clienttest.Server, fixed *atomic.Bool, queues ...string) (stop func()) {
	return s.Work(client.WorkerConfig{Name: "web-1-4711", Queues: queues, Logger: quiet}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		if len(e.Payload) == 0 || strings.Contains(string(e.Payload), "good") || fixed.Load() {
			return []byte(`["good", "acme", "initech", "good"]`), nil
		}
		return nil, errors.New("declined")
	})
}

func crontabLine(id, command string) client.Job {
	return client.Job{
		ID: id, Queue: "cron@a", Payload: []byte(command), ContentType: "text/plain", Schedule: client.Every(time.Minute),
		StartDeadline: 10 * time.Second, Labels: map[string]string{jobtitle.OriginLabel: "/etc/crontab:7"},
	}
}

func TestMessagesLeadWithTheCommandIfTheNotifierMayReadIt(t *testing.T) {
	s, fixed := clienttest.Start(t), new(atomic.Bool)
	r := newReader(t, s.Client(), Config{Consumer: "n"})
	create(t, s, crontabLine("a:1", "manage.py clean"))
	s.Advance(90 * time.Second)
	r.expect("Job manage.py clean had 1 missed run")
	stop := workUntil(s, fixed, "cron@a")
	s.Advance(time.Minute)
	contains(t, r.expect("Job manage.py clean failed"), "Command: manage.py clean\nLine: /etc/crontab:7\nHost: web-1\nJob: a:1\n")
	fixed.Store(true)
	s.Advance(time.Minute)
	r.expect("Job manage.py clean recovered after 1 missed run", "Job manage.py clean recovered after 1 failed run")

	stop()
	text := newReader(t, asViewer(t, s, "cron@a"), Config{Consumer: "viewer"}).expect(
		"Job a:1 had 1 missed run", "Job a:1 recovered after 1 missed run", "Job a:1 failed", "Job a:1 recovered after 1 failed run")
	if strings.Contains(text, "manage.py") {
		t.Error(text)
	}
}

func TestAGroupedMessageShowsOnlyTheCommandsOfAllItsRecipients(t *testing.T) {
	s := clienttest.Start(t)
	create(t, s, crontabLine("a", "common"))
	create(t, s, crontabLine("b", "private"))
	h := newHost(t, s.Client(), map[string][]string{"a": {"ada", "bob"}, "b": {"bob"}})
	in := &incident{Kind: Missed, Jobs: []string{"a", "b"}, HasTitles: true, Last: problem{JobID: "b"}}
	m := in.message("")
	check(t, h.describe(t.Context(), in, m))
	if contains(t, m.Text(), "Jobs include: common, b\n"); strings.Contains(m.Text(), "private") {
		t.Error(m.Text())
	}
}

func TestAScriptGetsASafeSubjectAndTheKindFailed(t *testing.T) {
	var out strings.Builder
	script := &Command{Line: `echo "$CARILLON_NOTIFICATION|$CARILLON_EFFECT|$CARILLON_SUBJECT|$CARILLON_TITLE"`, Output: &out}
	m := &Message{Kind: Failed, JobID: "a", details: details{title: `cd /app && run "$X"`, pause: "paused"}}
	check(t, script.Send(t.Context(), m))
	contains(t, out.String(), `failed|paused|Job cd /app run X failed and was paused|cd /app && run "$X"`)
	contains(t, m.logSubject(), "Job a failed")
}

func TestALongTitleKeepsBothEnds(t *testing.T) {
	longest := "a" + strings.Repeat("é", maxShortTitle-1)
	if got := []rune(shortTitle(longest + "z")); shortTitle(longest) != longest || len(got) != maxShortTitle || got[0] != 'a' || got[len(got)-1] != 'z' {
		t.Error(string(got))
	}
}

func TestEachPauseByFailuresIsAnnouncedAtOnce(t *testing.T) {
	s := clienttest.Start(t)
	r := newReader(t, s.Client(), Config{Consumer: "n"})
	failUntil(s, new(atomic.Bool))
	create(t, s, client.Job{ID: "a", Schedule: client.Every(time.Minute), PauseAfterFailures: 2})
	for _, first := range [][]string{{"Job a failed"}, nil} {
		s.Advance(time.Minute)
		r.expect(first...)
		s.Advance(time.Minute)
		contains(t, r.expect("Job a failed and was paused"), "2 failures in a row", "carillon jobs resume --tenant default a\n")
		r.expect()
		_, err := s.Client().ResumeJob(t.Context(), &carillonv1.ResumeJobRequest{Id: "a"})
		check(t, err)
	}
}

func TestADeadLetterNamesTheJobsThatItBlocks(t *testing.T) {
	s := clienttest.Start(t)
	r := newReader(t, s.Client(), Config{Consumer: "n"})
	failUntil(s, new(atomic.Bool))
	create(t, s, client.Job{ID: "lenient", SequenceKey: "k", SequenceOnFailure: client.SequenceContinue})
	for _, id := range []string{"open", "deposit", "close"} {
		create(t, s, client.Job{ID: id, SequenceKey: "k"})
	}
	s.Advance(time.Second)
	contains(t, r.expect("Job lenient failed", "Job open failed and blocks sequence k"), "Blocked jobs: 2 ({k}deposit, {k}close)\n",
		"carillon dead-letters requeue --tenant default ", "carillon dead-letters purge ", "/console/sequence?key=k&queue=default&tenant=default\n")
}

var billing = client.Job{ID: "billing", Schedule: client.Every(time.Minute), Steps: []client.Step{
	{Name: "list"}, {Name: "charge", After: []string{"list"}, ForEach: "list", Queue: "bank"},
}}

func TestAFailureNamesItsErrorsTypeAndLocation(t *testing.T) {
	s := clienttest.Start(t)
	create(t, s, client.Job{ID: "a"})
	s.Advance(time.Second)
	workers := carillonv1connect.NewWorkerServiceClient(testnet.RPCClient(http.DefaultClient, "http://"+s.Addr))
	claim := &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"default"}, Wait: durationpb.New(30 * time.Second)}
	res, err := workers.Claim(t.Context(), claim)
	check(t, err)
	lease := res.Leases[0]
	failed := &carillonv1.Failed{Error: "no user", ErrorType: "Key\nError", ErrorLocation: "mail.py:7", NonRetryable: true}
	_, err = workers.CompleteExecution(t.Context(), &carillonv1.CompleteExecutionRequest{
		Id: lease.ExecutionId, LeaseToken: lease.LeaseToken, Outcome: &carillonv1.CompleteExecutionRequest_Failed{Failed: failed},
	})
	check(t, err)
	contains(t, newReader(t, s.Client(), Config{Consumer: "n"}).expect("Job a failed"),
		"Error: no user\nError type: Key Error\nError location: mail.py:7\n")
}

func TestAFailedRunNamesItsItem(t *testing.T) {
	s := clienttest.Start(t)
	workUntil(s, new(atomic.Bool), "default", "bank")
	create(t, s, billing)
	s.Advance(time.Minute)
	contains(t, newReader(t, s.Client(), Config{Consumer: "n"}).expect("Job billing failed"),
		"Step: charge\n", "Item: \"acme\" (item 1)\n", "Step page: https://jobs.example/console/execution?id=")
}

func TestAStepIsReportedOnceWhereItsRunIsNot(t *testing.T) {
	s, fixed := clienttest.Start(t), new(atomic.Bool)
	r := newReader(t, s.Client(), Config{Consumer: "n", Filter: &carillonv1.EventFilter{Queue: "bank"}})
	stop := workUntil(s, fixed, "default", "bank")
	create(t, s, billing)
	s.Advance(time.Minute)
	contains(t, r.expect("Job billing, step charge, failed"), "Error: declined\n", "Item: ")
	s.Advance(time.Minute)
	r.expect()
	fixed.Store(true)
	s.Advance(time.Minute)
	r.expect("Job billing, step charge, recovered after 2 failed runs")
	stop()
	newReader(t, asViewer(t, s, "bank"), Config{Consumer: "viewer"}).expect("Job billing, step charge, had 2 failed runs")
}

func TestAReleasedConsumerAndStateFileContinue(t *testing.T) {
	s, server, dir := clienttest.Start(t), startMailServer(t, Plaintext), t.TempDir()
	filter := &carillonv1.EventFilter{Queue: "bank", Types: []carillonv1.EventType{22, 24, 26, 27, 36}}
	_, err := s.Client().CreateEventConsumer(t.Context(), &carillonv1.CreateEventConsumerRequest{Name: "n", Filter: filter})
	check(t, err)
	const state = `{"List":[{"Kind":"missed","JobID":"old","Total":1,"Unreported":1,"Last":{"EventID":"e","JobID":"old"}}],"Seen":["e"]}`
	check(t, os.WriteFile(filepath.Join(dir, "n.json"), []byte(state), 0o600))
	workUntil(s, new(atomic.Bool), "default", "bank")
	create(t, s, billing)
	s.Advance(time.Minute)
	start(t, s, Config{Destination: server.email(t, EmailConfig{To: []string{"ops@example.com"}}), StateDir: dir, Filter: filter})
	contains(t, server.next(t).body, "Job old had 1 missed run")
	contains(t, server.next(t).body, "Job billing, step charge, failed")
}

func TestFlushDoesNotHoldBackALastFailure(t *testing.T) {
	s := clienttest.Start(t)
	r := newReader(t, s.Client(), Config{Consumer: "n"})
	failUntil(s, new(atomic.Bool))
	create(t, s, client.Job{ID: "a", Schedule: client.Every(time.Minute)})
	s.Advance(time.Minute)
	r.expect("Job a failed")
	s.Advance(time.Minute)
	check(t, r.Flush(t.Context(), time.Now()))
	r.expect("Job a had 1 failed run since the last message")
}

func TestHostsReportARefusalOnce(t *testing.T) {
	c := clienttest.Start(t).Client()
	first, second := newHost(t, c, toAda), newHost(t, c, toAda)
	for i := range 2 {
		refusal := Refusal{ID: fmt.Sprint(i), JobID: "a", Subject: "Refused"}
		first.ReportRefusal(refusal)
		second.ReportRefusal(refusal)
		first.sends(nil, "refused[ada]")
		second.sends(nil)
	}
}
