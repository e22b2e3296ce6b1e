package notify

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var quiet = slog.New(slog.DiscardHandler)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// mailServer is an SMTP server on loopback. It accepts the password "secret", and refuses recipients named unknown and busy.
type mailServer struct {
	addr     string
	roots    *x509.CertPool
	received chan receivedMail
	// down makes it refuse every message, which refused counts.
	down    atomic.Bool
	refused atomic.Int64
	// idle makes it accept the recipient named busy.
	idle atomic.Bool
}

type receivedMail struct {
	user      string
	to        []string
	encrypted bool
	header    mail.Header
	body      string
}

func startMailServer(t *testing.T, security Security) *mailServer {
	authority, err := certs.NewAuthority()
	check(t, err)
	pair, err := authority.Server(time.Hour, "127.0.0.1")
	check(t, err)
	certificate, err := pair.TLS()
	check(t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	s := &mailServer{addr: listener.Addr().String(), roots: authority.Pool(), received: make(chan receivedMail, 100)}
	server := smtp.NewServer(smtp.BackendFunc(func(c *smtp.Conn) (smtp.Session, error) {
		if c.Hostname() == "localhost" {
			return nil, &smtp.SMTPError{Code: 550, Message: "you are not localhost"}
		}
		return &mailSession{server: s, conn: c}, nil
	}))
	server.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	switch config := (&tls.Config{Certificates: []tls.Certificate{certificate}}); security {
	case TLS:
		listener = tls.NewListener(listener, config)
	case StartTLS:
		server.TLSConfig = config
	}
	stopped := make(chan error)
	go func() { stopped <- server.Serve(listener) }()
	t.Cleanup(func() { _, _, _ = server.Close(), listener.Close(), <-stopped })
	return s
}

func (s *mailServer) next(t *testing.T) receivedMail {
	t.Helper()
	select {
	case m := <-s.received:
		return m
	case <-time.After(time.Minute):
		t.Fatal("no email arrived")
		return receivedMail{}
	}
}

// email returns a destination for the server.
func (s *mailServer) email(t *testing.T, config EmailConfig) *Email {
	config.Addr, config.From, config.Logger = s.addr, "carillon@example.com", quiet
	e, err := NewEmail(config)
	check(t, err)
	return e
}

type mailSession struct {
	server *mailServer
	conn   *smtp.Conn
	mail   receivedMail
}

func (s *mailSession) Reset()                   { s.mail.to = nil }
func (s *mailSession) Logout() error            { return nil }
func (s *mailSession) AuthMechanisms() []string { return []string{sasl.Plain} }

func (s *mailSession) Auth(string) (sasl.Server, error) {
	return sasl.NewPlainServer(func(_, user, password string) error {
		if s.mail.user = user; password != "secret" {
			return smtp.ErrAuthFailed
		}
		return nil
	}), nil
}

func (s *mailSession) Mail(string, *smtp.MailOptions) error {
	if s.server.down.Load() {
		s.server.refused.Add(1)
		return &smtp.SMTPError{Code: 451, Message: "try again later"}
	}
	return nil
}

func (s *mailSession) Rcpt(to string, _ *smtp.RcptOptions) error {
	if s.conn.Hostname() == "refused-at-rcpt" {
		return &smtp.SMTPError{Code: 504, Message: "Helo command rejected"}
	}
	if code, ok := map[string]int{"unknown@example.com": 550, "busy@example.com": 450}[to]; ok && (code != 450 || !s.server.idle.Load()) {
		return &smtp.SMTPError{Code: code, Message: "refused"}
	}
	s.mail.to = append(s.mail.to, to)
	return nil
}

func (s *mailSession) Data(r io.Reader) error {
	m, err := mail.ReadMessage(r)
	if err != nil {
		return err
	}
	body, err := io.ReadAll(quotedprintable.NewReader(m.Body))
	_, s.mail.encrypted = s.conn.TLSConnectionState()
	s.mail.header, s.mail.body = m.Header, strings.ReplaceAll(string(body), "\r\n", "\n")
	s.server.received <- s.mail
	return err
}

func TestEmailIsEncryptedAndAuthenticatedWithTheCurrentPassword(t *testing.T) {
	for _, security := range []Security{StartTLS, TLS} {
		server, file := startMailServer(t, security), filepath.Join(t.TempDir(), "password")
		check(t, os.WriteFile(file, []byte("outdated\n"), 0o600))
		config := EmailConfig{Security: security, Username: "ada", PasswordFile: file, To: []string{"ops@example.com"}}
		if err := server.email(t, config).Send(t.Context(), &Message{Kind: Test}); err == nil || !strings.Contains(err.Error(), "certificate") {
			t.Errorf("%s with an unknown authority: %v", security, err)
		}
		config.RootCAs = server.roots
		email := server.email(t, config)
		if err := email.Send(t.Context(), &Message{Kind: Test}); err == nil || errors.Is(err, ErrRejected) || !strings.Contains(err.Error(), "authenticate") {
			t.Errorf("%s with a wrong password: %v", security, err)
		}
		check(t, os.WriteFile(file, []byte("secret\r\n"), 0o600))
		check(t, email.Send(t.Context(), &Message{Kind: Test}))
		if got := server.next(t); !got.encrypted || got.user != "ada" {
			t.Errorf("%s: %+v", security, got)
		}
	}
}

func TestStartTLSNeverFallsBackToPlaintext(t *testing.T) {
	email := startMailServer(t, Plaintext).email(t, EmailConfig{Security: StartTLS, To: []string{"ops@example.com"}})
	if err := email.Send(t.Context(), &Message{Kind: Test}); err == nil || !strings.Contains(err.Error(), "STARTTLS") {
		t.Error(err)
	}
}

func TestJobTextStaysTextInEmail(t *testing.T) {
	server := startMailServer(t, Plaintext)
	m := &Message{
		Kind: Failed, Count: 1, Total: 1, JobID: "a\r\nBcc: eve@example.com", Error: "=?utf-8?q?x?= <b>é</b>",
		Log: ".\nMAIL FROM:<eve@example.com>\n" + strings.Repeat("x", 3000), Recipients: []string{"ops@example.com", "x@example.com\r\nBcc: eve@example.com"},
	}
	check(t, server.email(t, EmailConfig{}).Send(t.Context(), m))
	got := server.next(t)
	subject, err := new(mime.WordDecoder).DecodeHeader(got.header.Get("Subject"))
	if err != nil || subject != "[Carillon] "+m.Subject() || got.header.Get("Bcc") != "" || !slices.Equal(got.to, m.Recipients[:1]) ||
		got.body != strings.ReplaceAll(m.Text(), "\r\n", "\n") {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestANameThatLooksEncodedStaysTextInTheSubject(t *testing.T) {
	server := startMailServer(t, Plaintext)
	for _, name := range []string{"=?utf-8?q?x=0D=0Ay?=", "=?utf-8?b?eA==?=" + strings.Repeat("é€", 20)} {
		m := &Message{Kind: Failed, Count: 1, Total: 1, JobID: "a", Recipients: []string{"ops@example.com"}}
		m.title = name
		check(t, server.email(t, EmailConfig{}).Send(t.Context(), m))
		subject, err := new(mime.WordDecoder).DecodeHeader(server.next(t).header.Get("Subject"))
		if err != nil || !strings.Contains(subject, name) {
			t.Errorf("a reader shows %q as %q: %v", name, subject, err)
		}
	}
}

func TestRefusedRecipients(t *testing.T) {
	server := startMailServer(t, Plaintext)
	email := server.email(t, EmailConfig{})
	for _, to := range [][]string{{"unknown@example.com"}, {"unknown@example.com", "busy@example.com"}} {
		if err := email.Send(t.Context(), &Message{Kind: Test, Recipients: to}); !errors.Is(err, ErrRejected) {
			t.Errorf("to %q: %v", to, err)
		}
	}
	check(t, email.Send(t.Context(), &Message{Kind: Test, Recipients: []string{"unknown@example.com", " root"}}))
	if got := server.next(t).to; !slices.Equal(got, []string{"root@" + email.hostname}) {
		t.Errorf("it went to %q", got)
	}
}

func TestADeferredRecipientDelaysNobodyElse(t *testing.T) {
	server := startMailServer(t, Plaintext)
	config := Config{
		Consumer: "alerts", StateDir: t.TempDir(), ConsoleURL: "http://localhost/", Logger: quiet,
		Destination: server.email(t, EmailConfig{To: []string{"busy@example.com", "ops@example.com"}}),
	}
	n, err := New(nil, config) // a missed run needs no call to the server
	check(t, err)
	for _, kind := range []carillonv1.EventType{carillonv1.EventType_EVENT_TYPE_EXPIRED, carillonv1.EventType_EVENT_TYPE_SUCCEEDED} {
		e := &client.Event{Id: kind.String(), Type: kind, JobId: "report"}
		n.incidents.add([]*client.Event{e}, map[jobKey]*audience{keyOf(e): {}}, time.Now())
		check(t, n.deliverDue(t.Context()))
	}
	server.idle.Store(true)
	n, err = New(nil, config) // a restart
	check(t, err)
	for _, in := range n.incidents.List {
		in.RetryAt = time.Time{}
	}
	check(t, n.deliverDue(t.Context()))
	var got []string
	for len(server.received) > 0 {
		m := server.next(t)
		got = append(got, strings.Join(m.to, ",")+" "+m.header.Get("Subject"))
	}
	const missed, recovered = " [Carillon] Job report had 1 missed run", " [Carillon] Job report recovered after 1 missed run"
	want := []string{"ops@example.com" + missed, "ops@example.com" + recovered, "busy@example.com" + missed, "busy@example.com" + recovered}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestEmailConfigurationIsCheckedWithoutConnecting(t *testing.T) {
	for addr, want := range map[string]Security{"mail.example:587": StartTLS, "mail.example:465": TLS, "localhost:25": Plaintext, "[::1]:25": Plaintext} {
		if e, err := NewEmail(EmailConfig{Addr: addr}); err != nil || e.config.Security != want {
			t.Errorf("%s: %+v, %v", addr, e, err)
		}
	}
	const addr = "mail.example:25"
	for want, config := range map[string]EmailConfig{
		"smtp-addr:":           {Addr: "mail.example"},
		"smtp-tls: want":       {Addr: addr, Security: "ssl"},
		"smtp-tls: a password": {Addr: addr, Security: Plaintext, Username: "a", PasswordFile: "f"},
		"smtp-user:":           {Addr: addr, Username: "a"},
		"smtp-password-file:":  {Addr: addr, Username: "a", PasswordFile: filepath.Join(t.TempDir(), "missing")},
		"mail-from:":           {Addr: addr, From: "a@b@c"},
		"mail-to:":             {Addr: addr, To: []string{""}},
	} {
		if _, err := NewEmail(config); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s %v", want, err)
		}
	}
}
