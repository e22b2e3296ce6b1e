package integration

import (
	"testing"

	"connectrpc.com/connect/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestARestoreTellsAConsumerOfTheEventsThatItHadNotRead(t *testing.T) {
	parallel(t)
	c := recoveryCLI{server: startServer(t, "", "--shards", "3")}
	restore := func() {
		from := c.backUp()
		c.kill()
		c = startRestored(t, from, "--shards", "2")
	}
	wantGap := func(name string, want bool) {
		t.Helper()
		consumer := call(t, c.events().GetEventConsumer, &carillonv1.GetEventConsumerRequest{Name: name}).GetConsumer()
		_, err := try(c.events().ReadEvents, &carillonv1.ReadEventsRequest{Cursor: consumer.GetCursor()})
		if consumer.GetExpired() != want || (err != nil) != want || want && connect.CodeOf(err) != connect.CodeOutOfRange {
			t.Errorf("consumer %s: expired is %t and a read returns %v; want a gap: %t", name, consumer.GetExpired(), err, want)
		}
	}
	c.must("events", "consumers", "create", "behind")
	c.createLater("first-", 5)
	c.must("events", "consumers", "create", "current")
	restore()
	wantGap("behind", true)
	wantGap("current", false)

	// A consumer that has not committed since one restore still reports its gap after the next.
	c.quarantine("release", "--yes")
	c.createLater("second-", 5)
	c.must("events", "consumers", "reset", "behind", "--now")
	restore()
	wantGap("behind", false)
	wantGap("current", true)
}
