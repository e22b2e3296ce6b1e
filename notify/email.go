package notify

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/mail"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

// Security is how the connection to an SMTP server is protected.
type Security string

// The values of [EmailConfig.Security].
const (
	// StartTLS upgrades the connection, and fails if the server cannot.
	StartTLS Security = "starttls"
	// TLS encrypts the connection from its start.
	TLS Security = "tls"
	// Plaintext uses no encryption.
	Plaintext Security = "none"
)

// maxPasswordFile limits the bytes in EmailConfig.PasswordFile.
const maxPasswordFile = 4 << 10

// EmailConfig configures an [Email] destination. Addr and Logger are required.
type EmailConfig struct {
	// Addr is the SMTP server's host:port.
	Addr string
	// Security defaults to TLS on port 465, Plaintext on a loopback address, and StartTLS otherwise.
	Security Security
	// RootCAs verifies the server's certificate. Default: the system's authorities.
	RootCAs *x509.CertPool
	// Username and the password in PasswordFile authenticate with PLAIN or LOGIN, which
	// requires TLS or a loopback address. The file is read for each message, so that the
	// password can be rotated. Default: no authentication.
	Username, PasswordFile string
	// From is the sender's address. Default: carillon at this host.
	From string
	// To lists the recipients of messages that name none. As in cron's MAILTO, an address
	// without a domain is at this host.
	To []string
	// Logger receives the recipients that could not be reached.
	Logger *slog.Logger
}

// Email is a [Destination] that sends plain text over SMTP. Create one with [NewEmail].
type Email struct {
	config           EmailConfig
	server, hostname string
	from             *mail.Address
}

// NewEmail returns an Email without connecting. If the configuration is invalid, the error
// begins with the name of the setting.
func NewEmail(config EmailConfig) (*Email, error) {
	server, port, err := net.SplitHostPort(config.Addr)
	if err != nil || server == "" || port == "" {
		return nil, fmt.Errorf("smtp-addr: want host:port, such as mail.example.com:587, is %q", config.Addr)
	}
	ip, _ := netip.ParseAddr(server)
	isLocal := server == "localhost" || ip.IsLoopback()
	switch {
	case config.Security != "":
	case port == "465":
		config.Security = TLS
	case isLocal:
		config.Security = Plaintext
	default:
		config.Security = StartTLS
	}
	switch {
	case config.Security != StartTLS && config.Security != TLS && config.Security != Plaintext:
		return nil, fmt.Errorf("smtp-tls: want starttls, tls or none, is %q", config.Security)
	case (config.Username == "") != (config.PasswordFile == ""):
		return nil, errors.New("smtp-user: a user name and a password file must be given together")
	case config.Username != "" && config.Security == Plaintext && !isLocal:
		return nil, errors.New("smtp-tls: a password is sent to another host only with starttls or tls")
	}
	hostname, _ := os.Hostname()
	e := &Email{config: config, server: server, hostname: cmp.Or(hostname, "localhost")}
	if e.from, err = e.parseAddress(cmp.Or(config.From, "Carillon <carillon@"+e.hostname+">")); err != nil {
		return nil, fmt.Errorf("mail-from: %w", err)
	}
	for _, to := range config.To {
		if _, err := e.parseAddress(to); err != nil {
			return nil, fmt.Errorf("mail-to: %w", err)
		}
	}
	if config.PasswordFile != "" {
		if _, err := e.password(); err != nil {
			return nil, fmt.Errorf("smtp-password-file: %w", err)
		}
	}
	return e, nil
}

func (e *Email) parseAddress(text string) (*mail.Address, error) {
	full := strings.TrimSpace(text)
	if !strings.Contains(full, "@") {
		full += "@" + e.hostname
	}
	address, err := mail.ParseAddress(full)
	if err != nil {
		return nil, fmt.Errorf("%q is not an email address: %w", text, err)
	}
	return address, nil
}

// envelope returns an address as SMTP commands take it, with any quotes that it needs.
func envelope(a *mail.Address) string {
	return strings.Trim((&mail.Address{Address: a.Address}).String(), "<>")
}

// reaches reports whether a message to names goes to all the given envelope addresses, of which there must be at least one.
func (e *Email) reaches(names, addresses []string) bool {
	if len(names) == 0 {
		names = e.config.To
	}
	missing := slices.Clone(addresses)
	for _, name := range names {
		if address, err := e.parseAddress(name); err == nil {
			missing = slices.DeleteFunc(missing, func(a string) bool { return a == envelope(address) })
		}
	}
	return len(addresses) > 0 && len(missing) == 0
}

func (e *Email) password() (string, error) {
	content, err := usertext.ReadFile(e.config.PasswordFile, maxPasswordFile)
	password := strings.TrimRight(string(content), "\r\n")
	if err == nil && password == "" {
		err = fmt.Errorf("%s is empty", e.config.PasswordFile)
	}
	return password, err
}

// Send implements [Destination]. Recipients that are malformed or permanently refused are
// logged and left out. If the server refuses all of them, or one temporarily, or the
// message itself, the error wraps [ErrRejected]. Recipients that the server accepts do not
// wait for those that it defers, and a [Notifier] sends the message again only to the latter.
func (e *Email) Send(ctx context.Context, m *Message) error {
	names := m.Recipients
	if len(names) == 0 {
		names = e.config.To
	}
	var to []*mail.Address
	for _, name := range names {
		if address, err := e.parseAddress(name); err != nil {
			e.leaveOut(m, err)
		} else {
			to = append(to, address)
		}
	}
	if len(to) == 0 {
		e.config.Logger.Error("email has no recipient", "subject", m.logSubject())
		return nil
	}
	if err := e.transfer(ctx, to, m); err != nil {
		return fmt.Errorf("send email through %s: %w", e.config.Addr, cmp.Or(ctx.Err(), err))
	}
	return nil
}

// leaveOut reports a recipient that will never get m.
func (e *Email) leaveOut(m *Message, err error) {
	e.config.Logger.Error("recipient left out", "job", m.JobID, "error", err)
	if m.onLeftOut != nil {
		m.onLeftOut(err)
	}
}

// compose returns the email's headers and body. A repeated message has the same Message-ID,
// by which mailboxes can drop it.
func (e *Email) compose(from *mail.Address, to []*mail.Address, m *Message) []byte {
	recipients := make([]string, len(to))
	for i, address := range to {
		recipients[i] = address.String()
	}
	id := sha256.Sum256(fmt.Append(nil, m.Kind, m.ID, recipients))
	var b bytes.Buffer
	for _, header := range []field{
		{"From", from.String()},
		{"To", strings.Join(recipients, ",\r\n ")},
		{"Subject", encodeHeader("[Carillon] " + m.exactSubject())},
		{"Date", time.Now().Format(time.RFC1123Z)},
		{"Message-ID", fmt.Sprintf("<%x@carillon.invalid>", id[:16])},
		{"Auto-Submitted", "auto-generated"},
		{"MIME-Version", "1.0"},
		{"Content-Type", "text/plain; charset=utf-8"},
		{"Content-Transfer-Encoding", "quoted-printable"},
	} {
		b.WriteString(header.name + ": " + header.value + "\r\n")
	}
	b.WriteString("\r\n")
	body := quotedprintable.NewWriter(&b)
	_, _ = io.WriteString(body, m.Text()) // writing to a buffer cannot fail
	_ = body.Close()
	return b.Bytes()
}

// encodedWordBytes is how much text fits in an encoded word of 75 characters.
const encodedWordBytes = 45

// encodeHeader returns the value of a header that mail readers display as text. Package mime leaves printable ASCII as it is, even if
// it looks like an encoded word, which a reader would then decode.
func encodeHeader(text string) string {
	if !strings.Contains(text, "=?") {
		return strings.ReplaceAll(mime.QEncoding.Encode("utf-8", text), "?= =?", "?=\r\n =?")
	}
	var words []string
	for text != "" {
		end := min(len(text), encodedWordBytes)
		for end < len(text) && end > encodedWordBytes-utf8.UTFMax && !utf8.RuneStart(text[end]) {
			end--
		}
		words = append(words, "=?utf-8?b?"+base64.StdEncoding.EncodeToString([]byte(text[:end]))+"?=")
		text = text[end:]
	}
	return strings.Join(words, "\r\n ")
}
