package notify

import (
	"context"
	"encoding/base64"
	"errors"
	"net"
	"net/textproto"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client/clienttest"
)

// scriptedRelay returns an Email for a server that takes its reply to a command from the first pair whose prefix matches, and otherwise
// accepts it. The channel receives the commands.
func scriptedRelay(t *testing.T, config EmailConfig, replies ...[2]string) (*Email, chan string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	commands, stopped := make(chan string, 100), make(chan struct{})
	t.Cleanup(func() { _, _ = listener.Close(), <-stopped })
	replies = append(replies, [2]string{"DATA", "354 go on"}, [2]string{"", "250 ok"})
	serve := func(c *textproto.Conn) {
		defer c.Close()
		for reply := "220 ready"; c.PrintfLine("%s", reply) == nil; {
			read := c.ReadLine
			if strings.HasPrefix(reply, "354") {
				read = func() (string, error) { body, err := c.ReadDotBytes(); return string(body), err }
			}
			line, err := read()
			if err != nil {
				return
			}
			commands <- line
			reply = replies[slices.IndexFunc(replies, func(r [2]string) bool { return strings.HasPrefix(line, r[0]) })][1]
		}
	}
	go func() {
		defer close(stopped)
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			serve(textproto.NewConn(conn))
		}
	}()
	config.To = []string{"ops@example.com"}
	return (&mailServer{addr: listener.Addr().String()}).email(t, config), commands
}

func drain(texts chan string) (all string) {
	for len(texts) > 0 {
		all += <-texts + "\n"
	}
	return all
}

func TestARelayThatRefusesLocalhostGetsAnotherName(t *testing.T) {
	for _, security := range []Security{Plaintext, StartTLS, TLS} {
		server := startMailServer(t, security)
		email := server.email(t, EmailConfig{Security: security, RootCAs: server.roots, To: []string{"ops@example.com"}})
		for _, email.hostname = range []string{"web.example.com", "localhost", "refused-at-rcpt"} {
			check(t, email.Send(t.Context(), &Message{Kind: Test}))
			server.next(t)
		}
	}
}

func TestLoginAcceptsAnyPrompts(t *testing.T) {
	encode := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	file := filepath.Join(t.TempDir(), "password")
	check(t, os.WriteFile(file, []byte("secret"), 0o600))
	for user, password := range map[string]string{"Username:": "Password:", "User Name\x00": "Password", "": "Kennwort"} {
		email, _ := scriptedRelay(t, EmailConfig{Username: "ada", PasswordFile: file}, [][2]string{
			{"EHLO", "250-relay\r\n250 AUTH LOGIN"}, {"AUTH LOGIN", "334 " + encode(user)}, {encode("ada"), "334 " + encode(password)}, {encode("secret"), "235 ok"},
		}...)
		check(t, email.Send(t.Context(), &Message{Kind: Test}))
	}
}

func TestARefusalOfOneMessageIsNoOutage(t *testing.T) {
	for reply, isRejection := range map[[2]string]bool{
		{"DATA", "554 no"}: true, {"DATA", "451 later"}: true, {"From:", "552 too large"}: true, {"DATA", "421 closing"}: false, {"MAIL", "550 no"}: false,
	} {
		email, _ := scriptedRelay(t, EmailConfig{}, reply)
		if err := email.Send(t.Context(), &Message{Kind: Test}); err == nil || errors.Is(err, ErrRejected) != isRejection {
			t.Errorf("%q: %v", reply, err)
		}
	}
}

func TestARefusedSenderGivesWayToTheDefault(t *testing.T) {
	email, commands := scriptedRelay(t, EmailConfig{}, [2]string{"MAIL FROM:<foreign@", "553 not yours"})
	for from, want := range map[string]string{"own@example.com": "<own@example.com>\n", "foreign@example.com": "<carillon@example.com>\n"} {
		check(t, email.Send(t.Context(), &Message{Kind: Test, from: from}))
		contains(t, drain(commands), "MAIL FROM:"+want, "From: "+want)
	}
}

func TestUndeliveredMessagesAreEscalatedOnce(t *testing.T) {
	c := clienttest.Start(t).Client()
	for name, test := range map[string]struct {
		mailTo        map[string][]string
		isDown        bool
		atOnce, later string
	}{
		"refused":     {mailTo: map[string][]string{"a": {"unknown@example.com"}}, atOnce: "550"},
		"one-refused": {mailTo: map[string][]string{"a": {"ada", "unknown@example.com"}}, atOnce: "550"},
		"deferred":    {mailTo: map[string][]string{"a": {"busy@example.com"}}, later: "450"},
		"outage":      {mailTo: toAda, isDown: true, later: "451"},
		"unknown":     {later: errUnclaimed.Error()},
		"silent":      {mailTo: map[string][]string{"a": nil}},
	} {
		h, server, causes := newHost(t, c, test.mailTo), startMailServer(t, Plaintext), make(chan string, 10)
		server.down.Store(test.isDown)
		h.store, h.config.Destination = newSharedStore(c, Config{Consumer: name, Sharing: &Sharing{}}, quiet), server.email(t, EmailConfig{})
		h.config.Undelivered = func(_ context.Context, _ *Message, cause error) error {
			causes <- cause.Error()
			return nil
		}
		check(t, h.record(t.Context(), failureOf("a")))
		for _, want := range []string{test.atOnce, test.later, ""} {
			err := h.deliverDue(t.Context())
			if got := drain(causes); (err != nil) != test.isDown || (got == "") != (want == "") || !strings.Contains(got, want) {
				t.Errorf("%s: escalated %q, want %q; the error is %v", name, got, want, err)
			}
			h.edit(func(in *incident) {
				in.RetryAt, h.lastDelivery = in.RejectedSince, time.Time{}
				for since, waited := range map[*time.Time]time.Duration{&in.FailingSince: escalationDelay, &in.UnclaimedSince: handoverTimeout} {
					if !since.IsZero() {
						*since = since.Add(-waited)
					}
				}
			})
		}
	}
}
