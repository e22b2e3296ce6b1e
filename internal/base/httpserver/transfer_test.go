package httpserver

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// trickle is a body of count pieces of size bytes, with a pause before each but the first.
type trickle struct {
	size, count int
	pause       time.Duration
	// left is what remains of the current piece.
	left    int
	started bool
}

func (b *trickle) Read(p []byte) (int, error) {
	if b.left == 0 {
		if b.count == 0 {
			return 0, io.EOF
		}
		if b.started {
			time.Sleep(b.pause)
		}
		b.count, b.left, b.started = b.count-1, b.size, true
	}
	n := min(len(p), b.left)
	b.left -= n
	return n, nil
}

// outcome is how and when a handler's transfer ended.
type outcome struct {
	err   error
	after time.Duration
}

// observing returns a factory of handlers that run fn behind Limit and send its outcome to the channel in *outcomes.
func observing(outcomes *chan outcome, fn func(http.ResponseWriter, *http.Request) error) func() http.Handler {
	return func() http.Handler {
		*outcomes = make(chan outcome, 1)
		return Limit(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			began := time.Now()
			err := fn(w, r)
			*outcomes <- outcome{err, time.Since(began)}
		}), 8<<20)
	}
}

func readBody(_ http.ResponseWriter, r *http.Request) error {
	_, err := io.Copy(io.Discard, r.Body)
	return err
}

func (s *site) post(body io.Reader) {
	if res, err := s.client.Post("http://node/", "text/plain", body); err == nil {
		_ = res.Body.Close()
	}
}

func TestSlowSendersAreCutOff(t *testing.T) {
	for name, c := range map[string]struct {
		body trickle
		// cutAfter is 0 for a body that must arrive.
		cutAfter time.Duration
	}{
		"a pause within the allowance": {body: trickle{size: 1, count: 2, pause: readAllowance - time.Millisecond}},
		"a pause beyond it":            {trickle{size: 1, count: 2, pause: readAllowance + time.Second}, readAllowance},
		"a byte every three seconds":   {trickle{size: 1, count: 10, pause: 3 * time.Second}, readAllowance},
		"a fast start earns nothing":   {trickle{size: 2 << 20, count: 2, pause: 2 * readAllowance}, readAllowance},
		"the minimum rate":             {body: trickle{size: minRate, count: 60, pause: time.Second}},
		"half of the minimum rate":     {trickle{size: minRate / 2, count: 60, pause: time.Second}, 2*readAllowance - time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			var outcomes chan outcome
			overBothVersions(t, observing(&outcomes, readBody), func(t *testing.T, s *site) {
				body := c.body
				s.post(&body)
				got := <-outcomes
				if c.cutAfter == 0 && got.err != nil {
					t.Errorf("cut off after %v: %v", got.after, got.err)
				}
				if c.cutAfter > 0 && (!errors.Is(got.err, ErrTooSlow) || (got.after-c.cutAfter).Abs() > time.Second/2) {
					t.Errorf("%v after %v, want it cut off after %v", got.err, got.after, c.cutAfter)
				}
			})
		})
	}
}

func TestBodiesAreLimitedInSize(t *testing.T) {
	var outcomes chan outcome
	overBothVersions(t, observing(&outcomes, readBody), func(t *testing.T, s *site) {
		for size, want := range map[int]bool{8 << 20: false, 8<<20 + 1: true} {
			s.post(&trickle{size: size, count: 1})
			err := (<-outcomes).err
			if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge != want {
				t.Errorf("%d bytes: %v", size, err)
			}
		}
	})
}

func TestLongPollsAreNotCutOff(t *testing.T) {
	var outcomes chan outcome
	overBothVersions(t, observing(&outcomes, func(w http.ResponseWriter, r *http.Request) error {
		err := readBody(w, r)
		time.Sleep(time.Hour)
		_, writeErr := io.WriteString(w, "work")
		return errors.Join(err, writeErr, r.Context().Err())
	}), func(t *testing.T, s *site) {
		for range 2 { // the second on the connection of the first
			res, err := s.client.Post("http://node/", "text/plain", strings.NewReader("claim"))
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(res.Body)
			if err := errors.Join(err, res.Body.Close(), (<-outcomes).err); err != nil || string(body) != "work" {
				t.Errorf("got %q, %v", body, err)
			}
		}
	})
}

func TestSlowReadersAreCutOff(t *testing.T) {
	for rate, want := range map[int64]error{minRate: nil, minRate / 4: ErrTooSlow, 0: ErrTooSlow} {
		var outcomes chan outcome
		overBothVersions(t, observing(&outcomes, func(w http.ResponseWriter, _ *http.Request) error {
			_, err := w.Write(make([]byte, 4<<20))
			return err
		}), func(t *testing.T, s *site) {
			res, err := s.client.Get("http://node/")
			if err != nil {
				t.Fatal(err)
			}
			defer res.Body.Close()
			for ; len(outcomes) == 0; time.Sleep(time.Second) {
				_, _ = io.CopyN(io.Discard, res.Body, rate) // the handler reports the error
			}
			if got := <-outcomes; !errors.Is(got.err, want) || rate == 0 && got.after != writeAllowance {
				t.Errorf("%d bytes per second: %v after %v", rate, got.err, got.after)
			}
		})
	}
}

// After a handler has returned, net/http still waits for the rest of the body and for the caller to take the response.
func TestConnectionsAreNotHeldAfterTheHandler(t *testing.T) {
	for name, c := range map[string]struct {
		request string
		reads   bool
	}{
		"a body that never comes":     {"GET / HTTP/1.1\r\nHost: node\r\nContent-Length: 10\r\n\r\n", true},
		"a response that is not read": {"GET / HTTP/1.1\r\nHost: node\r\n\r\n", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				conn, err := newSite(t, Limit(http.NotFoundHandler(), 100), false).listener.dial(t.Context(), "", "")
				if err != nil {
					t.Fatal(err)
				}
				defer conn.Close()
				if _, err := io.WriteString(conn, c.request); err != nil {
					t.Fatal(err)
				}
				if !c.reads {
					time.Sleep(writeAllowance + time.Second)
				}
				_ = conn.SetReadDeadline(time.Now().Add(maxDrain + time.Second))
				if got, err := io.ReadAll(conn); err != nil || (len(got) > 0) != c.reads {
					t.Errorf("got %q, %v; want the connection closed", got, err)
				}
			})
		})
	}
}
