// Package testwait waits in real time for a condition. The default timeout only guards against a hang: it is 2 minutes, or 6 in the
// full tier of testtier. Parallel tests may call it.
package testwait

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

// Until is [Waiter.Until] with the default timeout.
func Until(t testing.TB, what string, done func() bool) {
	t.Helper()
	defaultWaiter().Until(t, what, done)
}

// NoError is [Waiter.NoError] with the default timeout.
func NoError(t testing.TB, try func() error) {
	t.Helper()
	defaultWaiter().NoError(t, try)
}

// Poll is [Waiter.Poll] with the default timeout.
func Poll(done func() bool) bool { return defaultWaiter().Poll(done) }

func defaultWaiter() Waiter { return Within(testtier.Size(2*time.Minute, 6*time.Minute)) }

// Waiter checks a condition repeatedly until a timeout.
type Waiter struct{ timeout, maxPause time.Duration }

// Within returns a Waiter with the given timeout. Its pauses grow from 10 ms to 250 ms, so that long waits use little CPU.
func Within(timeout time.Duration) Waiter { return Waiter{timeout, 250 * time.Millisecond} }

// Every returns a Waiter whose pauses are no longer than pause, for a test that must react quickly.
func (w Waiter) Every(pause time.Duration) Waiter { return Waiter{w.timeout, pause} }

// Until waits until done returns true. what completes the failure's message, "timed out waiting until".
func (w Waiter) Until(t testing.TB, what string, done func() bool) {
	t.Helper()
	if !w.Poll(done) {
		t.Fatalf("timed out waiting until %s", what)
	}
}

// NoError waits until try succeeds. After the timeout, it fails the test with the last error.
func (w Waiter) NoError(t testing.TB, try func() error) {
	t.Helper()
	if err := w.poll(try); err != nil {
		t.Fatal(err)
	}
}

// Poll reports whether done returned true before the timeout. It is for callers that report the failure themselves.
func (w Waiter) Poll(done func() bool) bool {
	return w.poll(func() error {
		if !done() {
			return errors.New("not done")
		}
		return nil
	}) == nil
}

// poll does not use the test's context, because cleanup functions wait too.
func (w Waiter) poll(try func() error) error {
	return launch.Poll(context.Background(), w.timeout, w.maxPause, func(context.Context) error { return try() })
}
