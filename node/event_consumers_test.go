package node

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// consumer makes a request whose response holds a consumer.
func (a eventAPI) consumer(request, body string) *carillonv1.EventConsumer {
	a.t.Helper()
	var res carillonv1.GetEventConsumerResponse
	a.ok(request, body, &res)
	return res.Consumer
}

func commitBody(cursor string, version uint64) string {
	return fmt.Sprintf(`{"cursor":%q,"expectedVersion":%d}`, cursor, version)
}

// awaitText repeats a request until its response contains text, or until it does not.
func (a eventAPI) awaitText(request, text string, contains bool) {
	a.t.Helper()
	testwait.Within(time.Minute).NoError(a.t, func() error {
		if _, response, _ := a.send(request, ""); strings.Contains(response, text) != contains {
			return fmt.Errorf("%s: waited for %q to be present (%t) in:\n%s", request, text, contains, response)
		}
		return nil
	})
}

func TestACheckpointIsDurableAndChangesByCompareAndSet(t *testing.T) {
	dir := t.TempDir()
	a := runEventNode(t, dir, nil)
	const create, commit = `{"name":"c","filter":{"queue":"q"}}`, "POST /v1/event-consumers/c/commit"
	created := a.consumer("POST /v1/event-consumers", create)
	a.createLater("default", "q", "first")
	cursor := a.read("cursor=" + created.Cursor).Cursor
	a.advanceBy(time.Hour)
	a.createLater("default", "q", "second")
	committed := a.consumer(commit, commitBody(cursor, created.Version))
	if again := a.consumer(commit, commitBody(cursor, created.Version)); again.Version != committed.Version {
		t.Errorf("a repeated commit changed the version from %d to %d", committed.Version, again.Version)
	}
	a.fails(commit, commitBody(a.read("").Cursor, created.Version), "aborted", fmt.Sprint("has version ", committed.Version))
	a.stop()

	a = runEventNode(t, dir, nil)
	stored := a.consumer("POST /v1/event-consumers", create)
	if stored.Version != committed.Version || stored.Filter.Queue != "q" {
		t.Errorf("after a restart the consumer is %v, want %v", stored, committed)
	}
	a.expect("cursor="+stored.Cursor, "second:job_created")
	a.fails("POST /v1/event-consumers", `{"name":"c"}`, "already_exists", "different filter")

	reset := func(start string) string {
		return "cursor=" + a.consumer("POST /v1/event-consumers/c/reset", `{"start":`+start+`}`).Cursor
	}
	a.expect(reset(`{"oldest":true}`), "first:job_created", "second:job_created")
	a.expect(reset(`{}`))
	a.expect(reset(`{"time":"`+afterMarch(time.Minute)+`"}`), "second:job_created")
	a.fails(commit, commitBody(a.read("").Cursor, stored.Version), "aborted", "it was reset")
	a.ok("DELETE /v1/event-consumers/c", "", nil)
	a.fails(commit, commitBody(cursor, stored.Version), "not_found", `"c"`)
}

func TestAStalledConsumerHoldsNothingBackAndRaisesAnAlarmWhenRetentionPassesIt(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	a := runEventNode(t, t.TempDir(), func(c *Config) { c.EventRetention = time.Hour })
	stalled := a.consumer("POST /v1/event-consumers", `{"name":"stalled"}`)
	a.ok("POST /v1/jobs", `{"id":"old","queue":"q","schedule":{"delay":"0s"}}`, nil)
	a.advanceBy(time.Second)
	a.attempt("q", `"succeeded":{}`)
	a.advanceBy(time.Hour - time.Second)
	a.createLater("default", "q", "new")
	if c := a.consumer("GET /v1/event-consumers/stalled", ""); c.Lag.AsDuration() != time.Hour || c.Expired {
		t.Errorf("at the end of the retention the consumer is %v", c)
	}
	a.expect("filter.types=EVENT_TYPE_SUCCEEDED&cursor="+stalled.Cursor, "old:succeeded")
	a.awaitText("GET /metrics", `carillon_event_consumer_lag_seconds{consumer="stalled"} 3600`+"\n", true)

	a.advanceBy(2 * time.Second)
	a.expect("start.oldest=true", "new:job_created")
	a.fails("GET /v1/events?cursor="+stalled.Cursor, "", "out_of_range", "retention has removed events after the cursor")
	a.fails("GET /v1/events?start.time="+afterMarch(0), "", "out_of_range", "retention has removed events before")
	a.fails("POST /v1/event-consumers/stalled/reset", `{"start":{"time":"`+afterMarch(0)+`"}}`, "out_of_range", "retention")
	a.expect("start.time="+afterMarch(2*time.Second), "new:job_created")
	if c := a.consumer("GET /v1/event-consumers/stalled", ""); !c.Expired || c.Version != stalled.Version {
		t.Errorf("after the retention the consumer is %v", c)
	}
	a.awaitText("GET /metrics", `carillon_event_consumer_expired{consumer="stalled"} 1`, true)
	a.awaitText("GET /v1/cluster", "must be reset or deleted: stalled", true)

	a.expect("cursor="+a.consumer("POST /v1/event-consumers/stalled/reset", `{"start":{"oldest":true}}`).Cursor, "new:job_created")
	a.awaitText("GET /v1/cluster", "must be reset or deleted", false)
}

func TestTheSizeLimitRemovesOnlyTheOldestEvents(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	a := runEventNode(t, t.TempDir(), func(c *Config) { c.Shards, c.EventRetentionBytes = 1, 1<<20 })
	stalled := a.consumer("POST /v1/event-consumers", `{"name":"stalled"}`)
	// Random ids cannot be compressed, so each event takes 100 to 200 bytes, and all of them more than twice the limit.
	const batches, batchSize = 50, 500
	for range batches {
		items := make([]string, batchSize)
		for i := range items {
			items[i] = `{"job":{"id":"` + rand.Text() + rand.Text() + rand.Text() + rand.Text() + `","schedule":{"delay":"99999999s"}}}`
		}
		a.ok("POST /v1/jobs:batchCreate", `{"items":[`+strings.Join(items, ",")+`]}`, nil)
	}
	for range 10 { // each runs the housekeeping, before a compaction has freed any space
		a.advanceBy(time.Second)
	}
	a.fails("GET /v1/events?cursor="+stalled.Cursor, "", "out_of_range", "retention has removed")
	kept := 0
	for query, more := "start.oldest=true", true; more; {
		page := a.read(query + "&page_size=1000")
		kept, query, more = kept+len(page.Events), "cursor="+page.Cursor, !page.CaughtUp
	}
	if kept < 1<<20/200 || kept >= batches*batchSize {
		t.Errorf("%d of %d events are kept", kept, batches*batchSize)
	}
}

func TestEventRetentionLimits(t *testing.T) {
	const year = 366 * 24 * time.Hour
	for _, c := range []struct {
		age   time.Duration
		bytes int64
		want  string
	}{
		{time.Second, 1 << 20, "<nil>"},
		{year, 1 << 44, "<nil>"},
		{time.Second - 1, 0, "event-retention: must be between"},
		{year + 1, 0, "event-retention: must be between"},
		{-time.Hour, 0, "event-retention: must be between"},
		{0, 1<<20 - 1, "event-retention-bytes: must be between"},
		{0, 1<<44 + 1, "event-retention-bytes: must be between"},
		{0, -1, "event-retention-bytes: must be between"},
	} {
		config := Config{EventRetention: c.age, EventRetentionBytes: c.bytes}
		if got := fmt.Sprint(config.validateEventRetention()); !strings.Contains(got, c.want) {
			t.Errorf("%v and %d bytes: %s, want %s", c.age, c.bytes, got, c.want)
		}
	}
}

func TestTheNumberOfConsumersIsLimitedPerIdentityAndCluster(t *testing.T) {
	testtier.Slow(t)
	t.Parallel()
	admin := runSecuredEventNode(t)
	viewer := admin.as("viewer", "ROLE_VIEWER", "acme", "*")
	body := func(i int) string { return fmt.Sprintf(`{"name":"c%d"}`, i) }
	const create = "POST /v1/event-consumers"
	for i := range 32 {
		viewer.consumer(create, body(i))
	}
	viewer.fails(create, body(32), "failed_precondition", "has 32 event consumers")
	for i := 32; i < 256; i++ {
		admin.consumer(create, body(i))
	}
	admin.fails(create, body(256), "failed_precondition", "the cluster has 256 event consumers")
	viewer.consumer(create, body(0)) // it exists
	viewer.ok("DELETE /v1/event-consumers/c0", "", nil)
	admin.consumer(create, body(256))
}
