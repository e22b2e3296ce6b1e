package h2conn

import (
	"errors"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const (
	headers     = "\x00\x00\x01\x01\x04\x00\x00\x00\x01h"
	lastHeaders = "\x00\x00\x01\x01\x05\x00\x00\x00\x01h"
)

// recorder records writes. If stallAfter is positive, the next write times out after that many bytes.
type recorder struct {
	net.Conn
	writes     []string
	stallAfter int
}

func (r *recorder) Write(p []byte) (n int, err error) {
	if r.stallAfter > 0 {
		p, err, r.stallAfter = p[:r.stallAfter], os.ErrDeadlineExceeded, 0
	}
	r.writes = append(r.writes, string(p))
	return len(p), err
}

func write(t *testing.T, c net.Conn, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if n, err := c.Write([]byte(p)); n != len(p) || err != nil {
			t.Fatalf("wrote %d of %d bytes: %v", n, len(p), err)
		}
	}
}

func TestOnlyHeadersThatAnnounceABodyAreJoined(t *testing.T) {
	largest := strings.Repeat("b", bufferBytes-len(headers))
	for name, test := range map[string]struct{ writes, want []string }{
		"two messages":     {[]string{headers, "a", headers, largest}, []string{headers + "a", headers + largest}},
		"a large body":     {[]string{headers, largest + "b"}, []string{headers, largest + "b"}},
		"no body":          {[]string{lastHeaders}, []string{lastHeaders}},
		"a further frame":  {[]string{headers + "a"}, []string{headers + "a"}},
		"another protocol": {[]string{"HTTP/1.1 200 OK"}, []string{"HTTP/1.1 200 OK"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := new(recorder)
			if write(t, Wrap(r), test.writes...); !slices.Equal(r.writes, test.want) {
				t.Errorf("%s: got %q", name, r.writes)
			}
		})
	}
}

func TestHeadersAreSentIfNoBodyFollows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		sender, receiver, got := Wrap(near), Wrap(far), make([]byte, 100)
		for range 2 {
			began := time.Now()
			write(t, sender, headers)
			if n, err := receiver.Read(got); err != nil || string(got[:n]) != headers || time.Since(began) != maxHold {
				t.Errorf("got %q after %s: %v", got[:n], time.Since(began), err)
			}
		}
	})
}

func TestAWriteCanContinueAfterATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const body = "body"
		for sent := 1; sent < len(headers+body); sent++ {
			r := &recorder{stallAfter: sent}
			c := Wrap(r)
			write(t, c, headers)
			n, err := c.Write([]byte(body))
			if write(t, c, body[n:]); !errors.Is(err, os.ErrDeadlineExceeded) || strings.Join(r.writes, "") != headers+body {
				t.Errorf("timeout after %d bytes: got %q, %v", sent, r.writes, err)
			}
		}
	})
}
