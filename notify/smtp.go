package notify

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/mail"
	"net/smtp"
	"net/textproto"
	"slices"
	"strings"
	"unicode"
)

const (
	// maxReplyBytes limits all that a server sends in one session.
	maxReplyBytes = 4 << 20
	// maxInitialResponse is the size of the longest credentials that fit in an AUTH command.
	maxInitialResponse = 372
)

var errHello = errors.New("EHLO")

// transfer sends one message. Servers refuse a client that calls itself localhost or lacks a domain, some of them only at RCPT. It then
// tries again with its IP address as its name, as RFC 5321 provides.
func (e *Email) transfer(ctx context.Context, to []*mail.Address, m *Message) error {
	err := e.session(ctx, func(net.Conn) string { return e.hostname }, to, m)
	reply := strings.ToUpper(replyOf(err).Msg)
	if errors.Is(err, errHello) || !isPartial(err) && (strings.Contains(reply, "HELO") || strings.Contains(reply, "EHLO")) {
		return e.session(ctx, addressLiteral, to, m)
	}
	return err
}

func addressLiteral(conn net.Conn) string {
	ip := conn.LocalAddr().(*net.TCPAddr).IP
	if ip.To4() == nil {
		return "[IPv6:" + ip.String() + "]"
	}
	return "[" + ip.String() + "]"
}

// limitedConn keeps a server that never ends its reply from exhausting the memory.
type limitedConn struct {
	net.Conn
	reader io.Reader
}

func (c limitedConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

// session runs one SMTP session. If the server refuses the message's own sender, which it may do at any stage, the default one is used.
func (e *Email) session(ctx context.Context, name func(net.Conn) string, to []*mail.Address, m *Message) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", e.config.Addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	c, err := e.open(limitedConn{conn, io.LimitReader(conn, maxReplyBytes)}, name(conn))
	if err != nil {
		return err
	}
	if from, invalid := e.parseAddress(m.from); invalid == nil {
		if err = e.submit(c, from, to, m); replyOf(err).Code == 0 || isPartial(err) {
			return err
		}
		e.config.Logger.Warn("email was refused; trying the default sender", "sender", from.Address, "error", err)
		if c.Reset() != nil {
			return rejection(err)
		}
	}
	return e.submit(c, e.from, to, m)
}

// open secures and authenticates a connection.
func (e *Email) open(conn net.Conn, name string) (*smtp.Client, error) {
	config := &tls.Config{ServerName: e.server, RootCAs: e.config.RootCAs}
	if e.config.Security == TLS {
		conn = tls.Client(conn, config)
	}
	c, err := smtp.NewClient(conn, e.server)
	if err != nil {
		return nil, err
	}
	if err := c.Hello(name); err != nil {
		return nil, fmt.Errorf("%w %s: %w", errHello, name, err)
	}
	if e.config.Security == StartTLS {
		if ok, _ := c.Extension("STARTTLS"); !ok { // also after a refused EHLO, which Hello follows with HELO
			return nil, fmt.Errorf("%w %s: the server does not offer STARTTLS", errHello, name)
		}
		if err := c.StartTLS(config); err != nil {
			return nil, fmt.Errorf("STARTTLS: %w", err)
		}
	}
	if e.config.Username == "" {
		return c, nil
	}
	password, err := e.password()
	if err != nil {
		return nil, fmt.Errorf("read password: %w", err)
	}
	if err := c.Auth(&passwordAuth{user: e.config.Username, password: password}); err != nil {
		return nil, fmt.Errorf("authenticate as %s: %w", e.config.Username, err)
	}
	return c, nil
}

// passwordAuth implements PLAIN, and LOGIN for the servers that offer only that. NewEmail has checked that the connection is safe.
type passwordAuth struct {
	user, password string
	// responses are for the server's next prompts, whose wording varies.
	responses []string
}

func (a *passwordAuth) Start(server *smtp.ServerInfo) (mechanism string, initial []byte, err error) {
	offered := strings.Fields(strings.ToUpper(strings.Join(server.Auth, " ")))
	if slices.Contains(offered, "LOGIN") && !slices.Contains(offered, "PLAIN") {
		a.responses = []string{a.user, a.password}
		return "LOGIN", nil, nil
	}
	if a.responses = []string{"\x00" + a.user + "\x00" + a.password}; len(a.responses[0]) <= maxInitialResponse {
		initial = []byte(a.responses[0])
	}
	return "PLAIN", initial, nil
}

func (a *passwordAuth) Next(prompt []byte, more bool) ([]byte, error) {
	switch {
	case !more:
		return nil, nil
	case len(a.responses) == 0:
		return nil, fmt.Errorf("unexpected prompt %.100q", prompt)
	}
	response := a.responses[0]
	a.responses = a.responses[1:]
	return []byte(response), nil
}

// submit runs one mail transaction, and ends the session if the server accepts the message.
func (e *Email) submit(c *smtp.Client, from *mail.Address, to []*mail.Address, m *Message) error {
	content := e.compose(from, to, m)
	if err := mailFrom(c, from, content); err != nil {
		return fmt.Errorf("sender %s: %w", from.Address, err)
	}
	var refusals, deferrals []error
	var deferred []string
	for _, address := range to {
		if err := c.Rcpt(envelope(address)); err != nil {
			err = fmt.Errorf("recipient %s: %w", address.Address, err)
			switch code := replyOf(err).Code; {
			case code == 0 || code == 421:
				return err
			case isTemporary(err):
				deferrals, deferred = append(deferrals, err), append(deferred, envelope(address))
			default:
				refusals = append(refusals, err)
			}
		}
	}
	if len(refusals)+len(deferrals) == len(to) {
		return rejection(errors.Join(append(deferrals, refusals...)...))
	}
	data, err := c.Data()
	if err != nil {
		return rejection(err)
	}
	if _, err := data.Write(content); err != nil {
		return err
	}
	if err := data.Close(); err != nil {
		return rejection(err)
	}
	for _, err := range refusals {
		e.leaveOut(m, err)
	}
	_ = c.Quit() // the message has been accepted
	if len(deferred) > 0 {
		return &partialDelivery{deferred, rejection(errors.Join(deferrals...))}
	}
	return nil
}

// mailFrom is c.Mail, but asks for SMTPUTF8 only if the content needs it: a relay may bounce such mail if the next server lacks it.
func mailFrom(c *smtp.Client, from *mail.Address, content []byte) error {
	if bytes.ContainsFunc(content, func(r rune) bool { return r > unicode.MaxASCII }) {
		return c.Mail(envelope(from))
	}
	if err := c.Text.PrintfLine("MAIL FROM:<%s>", envelope(from)); err != nil {
		return err
	}
	_, _, err := c.Text.ReadResponse(250)
	return err
}

// partialDelivery is the rejection of a message that has reached all but the deferred recipients.
type partialDelivery struct {
	deferred []string
	error
}

func (p *partialDelivery) Unwrap() error { return p.error }

func isPartial(err error) bool { return errors.As(err, new(*partialDelivery)) }

// replyOf returns the server's reply in err. Its code is 0 if there is none.
func replyOf(err error) *textproto.Error {
	reply := &textproto.Error{}
	errors.As(err, &reply)
	return reply
}

func isTemporary(err error) bool { return replyOf(err).Code/100 == 4 }

// rejection marks a server's reply as ErrRejected, unless it is about the whole session:
// the service is closing (421), or it requires authentication (530).
func rejection(err error) error {
	if code := replyOf(err).Code; code != 0 && code != 421 && code != 530 {
		return fmt.Errorf("%w: %w", ErrRejected, err)
	}
	return err
}
