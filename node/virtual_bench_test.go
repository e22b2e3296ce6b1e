package node

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

// BenchmarkVirtualClock advances a virtual clock by minutes over a thousand jobs of every minute, due at 60 instants of it:
// each instant is a step of its own.
func BenchmarkVirtualClock(b *testing.B) {
	n := runNode(b, b.TempDir(), func(c *Config) {
		def := DefaultConfig()
		c.VirtualClock, c.Shards, c.CacheBytes, c.MemTableBytes = march, def.Shards, def.CacheBytes, def.MemTableBytes
	})
	n.createMinutely(1000)
	b.ResetTimer()
	for range b.N {
		n.advance(time.Minute)
	}
}

// createMinutely creates jobs that fire every minute, at 60 instants of it.
func (n *running) createMinutely(jobs int) {
	n.t.Helper()
	items := make([]map[string]any, jobs)
	for i := range items {
		anchor := march.Add(time.Duration(i%60) * time.Second).Format(time.RFC3339)
		items[i] = map[string]any{"job": map[string]any{
			"id": fmt.Sprint("job-", i), "schedule": map[string]any{"every": map[string]any{"interval": "60s", "anchor": anchor}},
		}}
	}
	n.must("POST", "/v1/jobs:batchCreate", map[string]any{"items": items})
}

// Occurrences at 1,200 instants: each fires at its own time, without a sync for each.
// BenchmarkVirtualClock measures the speed.
func TestVirtualClockPassesManyInstants(t *testing.T) {
	t.Parallel()
	n := runVirtual(t, t.TempDir(), march)
	jobs := testtier.Size(60, 1000)
	n.createMinutely(jobs)
	n.must("POST", "/v1/jobs", map[string]any{"id": "exact", "startDeadline": "1s", "schedule": map[string]any{
		"every": map[string]any{"interval": "60s", "anchor": march.Add(7 * time.Second).Format(time.RFC3339)},
	}})
	syncs, began := n.metric("carillon_raft_syncs_total"), time.Now()
	fired, goal := 0, map[string]any{"to": march.Add(20 * time.Minute).Format(time.RFC3339)}
	for done := false; !done && time.Since(began) < 5*time.Minute; { // one call takes 20 s at most
		res := n.must("POST", "/v1/clock/advance", goal)
		text, _ := res["fired"].(string) // left out if none has
		more, err := strconv.Atoi("0" + text)
		if err != nil {
			t.Fatal(err)
		}
		fired, done = fired+more, res["done"] == true
	}
	if want := 20 * (jobs + 1); fired != want {
		t.Errorf("%d fired, want %d", fired, want)
	}
	if more := n.metric("carillon_raft_syncs_total") - syncs; more > 100 {
		t.Errorf("it waited for %v syncs", more)
	}
	executions := n.must("GET", "/v1/jobs/exact/history", nil)["executions"].([]any)
	if len(executions) != 20 {
		t.Errorf("%d executions; want 20", len(executions))
	}
	for _, e := range executions {
		e := e.(map[string]any)
		nominal, err := time.Parse(time.RFC3339, e["nominalTime"].(string))
		if err != nil {
			t.Fatal(err)
		}
		if e["finishTime"] != nominal.Add(time.Second).Format(time.RFC3339) {
			t.Errorf("that for %v expired at %v", e["nominalTime"], e["finishTime"])
		}
	}
}
