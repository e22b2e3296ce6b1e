//go:build unix

package cli

import (
	"context"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
)

// These take the process's signals, which no bubble of time bears.

func TestWorkEndsWithTheCodeOfWhatIsWrong(t *testing.T) {
	server := faulty.Start(t)
	server.Before(func(context.Context, faulty.Call) error {
		return faulty.Fail(connect.CodePermissionDenied, "not yours")
	})
	const denied = "! carillon: claim executions: permission_denied: not yours\n" +
		"! 'carillon auth whoami' shows your grants. Check --tenant and the queue, or ask an admin for wider grants.\nexit 7\n"
	tests := []struct{ line, want string }{
		{"--lease 1ms", "! carillon: invalid_argument: --lease: want 1 s to 24 h, is 1ms\nexit 2\n"},
		{"--concurrency 1000000", "! carillon: invalid_argument: --concurrency: want 1 to 100,000, is 1000000\nexit 2\n"},
		{"--addr ::", "exit 2\n"},
		{"--queue r=0", "! carillon: invalid_argument: --queue: want 1 to 1,000 for queue r, is 0\nexit 2\n"},
		{"--queue r=1001", "! carillon: invalid_argument: --queue: want 1 to 1,000 for queue r, is 1001\nexit 2\n"},
		{"--queue r=many", "--queue r=many: the weight must be a number, is \"many\"\n! See 'carillon work --help'.\nexit 2\n"},
		{"--queue q=2", "--queue q=2: the queue already has weight 1; list it only once\n! See 'carillon work --help'.\nexit 2\n"},
		{"--queue r=1000 --queue q --lease 1m", denied},
		{"--lease 1m", denied},
	}
	for _, test := range tests {
		line := "work --queue q " + test.line + " -- true"
		got := session(t.Context(), server, words(line), nil)
		if began := strings.Contains(got, "msg=working"); !strings.HasSuffix(got, test.want) || began != strings.Contains(test.want, "claim") {
			t.Errorf("%s: %s", line, got)
		}
	}
}

// The first signal lets the program finish; a context that ends does, too.
func TestWorkEndsInOrder(t *testing.T) {
	// Whoever listens as well is not ended by a signal.
	ctx, stop := signal.NotifyContext(t.Context(), syscall.SIGHUP)
	defer stop()
	server := faulty.Start(t)
	c, err := client.New("", client.WithTransport(server))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Create(ctx, client.Job{ID: "j", Queue: "q", Schedule: client.After(0), Payload: []byte("hello")}); err != nil {
		t.Fatal(err)
	}
	hangUp := sync.OnceValue(func() error { return syscall.Kill(syscall.Getpid(), syscall.SIGHUP) })
	server.Before(func(_ context.Context, call faulty.Call) error {
		if call.Method == "Complete" || call.Method == "Exchange" {
			return hangUp()
		}
		return nil
	})
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	got := session(ctx, server, words("work --queue q --name w1 -- cat"), nil)
	for _, part := range []string{"program ended", "stopping: waiting for running executions", "signal=hangup"} {
		if !strings.Contains(got, part) {
			t.Errorf("the log has no %q: %s", part, got)
		}
	}
	if strings.Contains(got, "\nexit ") || ctx.Err() != nil {
		t.Errorf("it ended with %s", got)
	}
	if err := c.Close(); err != nil {
		t.Error(err)
	}
}
