package integration

import (
	"testing"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The rows of what is claimed next are in memory before the claim comes, however much has become ready since: those of the first
// claim have stayed there, the others come with their keys.
func TestClaimsOfABacklogFindTheirRowsInMemory(t *testing.T) {
	parallel(t)
	const n, batch = 20_000, 200
	s := startServer(t, "", "--shards", "1", "--row-cache-bytes", "1048576")
	due := soon(0)
	s.createMany(n, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Queue: "q", Schedule: at(due.Add(time.Duration(i/100) * time.Millisecond))}
	})
	await(t, "all are ready", func() bool { return s.backlog().GetReady() == n })
	before := s.metric("carillon_store_gets_total")
	claimed := len(s.claim("w", "q", batch, time.Minute))
	if gets := s.metric("carillon_store_gets_total") - before; gets > batch/10 {
		t.Errorf("the first claim of %d read %v rows one by one", claimed, gets)
	}
	for claimed < n {
		claimed += len(s.claim("w", "q", batch, time.Minute))
	}
	// A claim may overtake the rows of keys that have only just been loaded.
	if gets := s.metric("carillon_store_gets_total") - before; gets > n/4 {
		t.Errorf("claims of %d read %v rows one by one", claimed, gets)
	}
}
