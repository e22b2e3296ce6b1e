package web

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// A connection beyond the limit waits until another is closed. Closing one twice frees only one slot.
func TestConnectionsAreBounded(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := newLimitListener(inner, 2)
	accepted := make(chan net.Conn)
	ended := make(chan error)
	go func() { // ends with the listener
		for {
			conn, err := l.Accept()
			if err != nil {
				ended <- err
				return
			}
			accepted <- conn
		}
	}()
	for range 4 {
		conn, err := net.Dial("tcp", inner.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	first, second := <-accepted, <-accepted
	for _, conn := range []net.Conn{first, second} {
		if len(l.slots) != cap(l.slots) {
			t.Errorf("%d slots taken", len(l.slots))
		}
		_ = conn.Close()
		_ = conn.Close()
		conn = <-accepted
		defer conn.Close()
	}
	// Both slots are taken, so only closing the listener ends the wait.
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if err := <-ended; !errors.Is(err, net.ErrClosed) {
		t.Errorf("ended with %v", err)
	}
}

// At the limit, a connection that sends nothing gives way to a new one. An older one with a long poll does not.
func TestIdleConnectionsGiveWay(t *testing.T) {
	front, err := Listen("127.0.0.1:0", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	front.Limit(front.listener, 2)
	polling, finish := make(chan struct{}), make(chan struct{})
	front.Open(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/poll" {
			close(polling)
			<-finish
		}
	}))
	addr := front.listener.Addr().String()
	get := func(path string) error {
		transport := &http.Transport{Protocols: new(http.Protocols)}
		transport.Protocols.SetUnencryptedHTTP2(true)
		defer transport.CloseIdleConnections()
		res, err := (&http.Client{Transport: transport}).Get("http://" + addr + path)
		if err != nil {
			return err
		}
		return res.Body.Close()
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var group errgroup.Group
	group.Go(func() error { return front.Serve(ctx, front, minIdle) })
	group.Go(func() error {
		defer stop()
		return get("/poll")
	})
	<-polling
	idle, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer idle.Close()
	// After one request only the idle timeout, which is minutes away, would close it.
	if _, err := io.WriteString(idle, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(idle.SetDeadline(time.Now().Add(time.Minute)), get("/heartbeat")); err != nil {
		t.Error(err)
	}
	if _, err := io.ReadAll(idle); err != nil {
		t.Errorf("the idle connection was not closed: %v", err)
	}
	close(finish)
	if err := group.Wait(); err != nil {
		t.Error(err)
	}
}

func TestFilesAreLeftForTheNode(t *testing.T) {
	for files, want := range map[uint64]struct{ all, served, waiting int }{
		256: {128, 64, 32}, 1024: {512, 256, 128}, 4096: {2896, 1448, 724}, 20_000: {18_800, 16_752, 1024}, 1 << 63: {1 << 20, 1<<20 - 2048, 1024},
	} {
		got := connectionsWithin(files)
		served, waiting := SplitConnections(got)
		if got != want.all || served != want.served || waiting != want.waiting {
			t.Errorf("%d files: %d connections, %d served and %d waiting, want %v", files, got, served, waiting, want)
		}
	}
}
