package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// plannedRestore is an archive of four shards, two of them the children of a split, and a plan that divides them among n1, n2 and n3.
// The archive has 20 jobs each with the prefixes "read-" and "unread-", 12 due jobs in queue work, and the consumer "billing".
type plannedRestore struct {
	site *archiveSite
	file string
	// unread has the ids of the events after the consumer's checkpoint.
	unread []string
}

func planRestore(t *testing.T) plannedRestore {
	p := plannedRestore{site: newArchiveSite(t), file: filepath.Join(t.TempDir(), "plan.json")}
	old := p.site.startNode("--shards", "3")
	old.must("queues", "create", "work", "--concurrency", "77")
	old.createLater("read-", 20)
	old.must("events", "consumers", "create", "billing")
	old.must("cluster", "split", "1")
	old.createLater("unread-", 20)
	old.createMany(12, func(int) *carillonv1.JobSpec { return &carillonv1.JobSpec{Queue: "work", Schedule: in(0)} })
	// A busy node counts due jobs as ready before it has stored them as such, so the backlog does not show when the events are complete.
	await(t, "32 jobs are created, and 12 of them are ready", func() bool {
		p.unread = old.unreadEventIDs("billing")
		return len(p.unread) == 32+12
	})
	old.awaitRecoveryPoint(time.Now())
	full := old.backUp()
	old.kill()

	write := p.site.command("restore", "--at", "latest", "--nodes", "n1,n2,n3", "--write-plan", p.file)
	old.fails(2, "--shards cannot be combined", append(slices.Clone(write), "--shards", "2")...)
	old.fails(2, "needs a continuous archive", "backup", "restore", "--from", full, "--nodes", "n1,n2", "--write-plan", p.file)
	old.must(write...)
	old.fails(1, "exists", write...)
	return p
}

// restore writes a node's part of a plan into the directory of s.
func (p plannedRestore) restore(s *server, name string, flags ...string) {
	s.t.Helper()
	recoveryCLI{server: s}.must(append([]string{
		"backup", "restore", "--plan", p.file, "--name", name, "--data", s.dir, "--encryption-key-file", p.site.keyFile,
	}, flags...)...)
}

func (s *server) unreadEventIDs(consumer string) (ids []string) {
	s.t.Helper()
	cursor := call(s.t, s.events().GetEventConsumer, &carillonv1.GetEventConsumerRequest{Name: consumer}).GetConsumer().GetCursor()
	for {
		page := call(s.t, s.events().ReadEvents, &carillonv1.ReadEventsRequest{Cursor: cursor})
		for _, e := range page.Events {
			ids = append(ids, e.GetId()+" "+e.GetJobId())
		}
		if cursor = page.Cursor; page.CaughtUp {
			slices.Sort(ids)
			return ids
		}
	}
}

// awaitAwaited waits until both the cluster's status and that of the quarantine name the awaited nodes.
func (c recoveryCLI) awaitAwaited(nodes string) {
	c.t.Helper()
	phrase := "waiting for the shards of " + nodes + ";"
	await(c.t, phrase, func() bool {
		status, _, _ := c.run("cluster", "status")
		return strings.Contains(status, phrase)
	})
	c.fails(6, phrase, "backup", "status")
}

// checkAndRelease checks a restored cluster, releases it, and returns the fencing numbers with which the due jobs then run.
func (p plannedRestore) checkAndRelease(f *fleet) (fencing []uint64) {
	f.t.Helper()
	f.awaitReady()
	c := recoveryCLI{server: f.nodes[1]}
	c.awaitStatus("three voters everywhere", whole)
	c.wantClean(4, 3)
	c.hasJobs("read-", 20)
	c.hasJobs("unread-", 20)
	if queue := c.must("queues", "get", "work"); !strings.Contains(queue, "77") {
		f.t.Errorf("the queue has lost its limit:\n%s", queue)
	}
	if got := c.unreadEventIDs("billing"); len(got) < 32 || !slices.Equal(got, p.unread) {
		f.t.Errorf("the consumer continues with\n%q, want\n%q", got, p.unread)
	}
	c.quarantine("release", "--as", "run", "--yes")
	for range 12 {
		fencing = append(fencing, c.claimForAnHour("w", "work").GetFencingNumber())
	}
	c.createLater("new-", 20)
	isOld := func(id string) bool { return !strings.Contains(id, " new-") }
	if got := slices.DeleteFunc(c.unreadEventIDs("billing"), isOld); len(got) != 20 {
		f.t.Errorf("the consumer reads these events of 20 new jobs: %q", got)
	}
	await(f.t, "each node's restore is in the audit log", func() bool {
		return strings.Count(c.must("audit", "list", "--category", "recovery"), "Restore ") == 3
	})
	return fencing
}

func TestArchiveRestoresOnePlanOntoThreeNodesTwice(t *testing.T) {
	parallel(t)
	p := planRestore(t)
	first, second := newFleet(t, 3), newFleet(t, 3)
	// The second run is restored before the first one issues its fencing numbers.
	for _, f := range []*fleet{second, first} {
		for i, s := range f.nodes {
			p.restore(s, fmt.Sprint("n", i+1))
		}
	}
	first.start()
	earlier, firstID := p.checkAndRelease(first), first.nodes[0].status().GetClusterId()
	for _, s := range first.nodes {
		s.kill()
	}

	n1, n2, n3 := recoveryCLI{server: second.nodes[0]}, second.nodes[1], second.nodes[2]
	args := n2.args
	n2.args = nil
	n2.startIsRefused("only a part of the shards", "--name n2")
	n2.args = append(slices.Clone(args[2:]), "--name", "n3", "--advertise", n3.addr)
	n2.startIsRefused("restored for node n2", "--name is n3")
	n2.args = args

	n2.launch()
	n2.awaitReason("n1, the first node of the restore plan")
	n1.launch()
	n1.awaitAwaited("n3")
	n1.fails(6, "waiting for the shards of n3", "backup", "release", "--yes")

	// n2 has the only replicas of its shards. None of these directories may displace it while it is down.
	n2.kill()
	registered := n2.dir
	n2.dir = first.nodes[1].dir
	n2.startIsRefused("belongs to cluster " + firstID)
	n2.dir = filepath.Join(t.TempDir(), "copy")
	p.restore(n2, "n2")
	n2.launch()
	n2.endsRefused("second copy")
	n2.dir = t.TempDir()
	n2.launch()
	n2.endsRefused("has the only replica")
	n2.dir = registered
	n2.launch()

	other := p
	other.file = filepath.Join(t.TempDir(), "other.json")
	n1.must(p.site.command("restore", "--at", "latest", "--nodes", "n1,n3", "--write-plan", other.file)...)
	requireOK(t, os.RemoveAll(n3.dir))
	other.restore(n3, "n3")
	n3.launch()
	n3.endsRefused("restored from plan")

	n1.kill()
	n1.launch()
	requireOK(t, os.RemoveAll(n3.dir))
	dataKey := writeKeyFile(t, 3)
	p.restore(n3, "n3", "--from", p.site.location, "--data-encryption-key-file", dataKey)
	n3.useKeyFile(dataKey)
	n3.launch()
	later := p.checkAndRelease(second)
	if slices.Min(later) <= slices.Max(earlier) || n1.status().GetClusterId() == firstID {
		t.Errorf("cluster %s issued %v after cluster %s had issued %v", n1.status().GetClusterId(), later, firstID, earlier)
	}
}

func TestArchivePlanKeepsAClusterSecuredAndAdmitsEmptyNodes(t *testing.T) {
	parallel(t)
	adminFile, token := writeKeyFile(t, 1), strings.Repeat("1", 64)
	p := plannedRestore{site: newArchiveSite(t), file: filepath.Join(t.TempDir(), "plan.json")}
	old := newRestoreTarget(t)
	old.args, old.token = []string{"--shards", "2", "--admin-token-file", adminFile}, token
	p.site.attach(old.server)
	old.start()
	for i := range 8 {
		old.must("jobs", "create", "--id", fmt.Sprint("job-", i), "--in", "1h")
	}
	write := p.site.command("restore", "--at", time.Now().UTC().Format(time.RFC3339Nano), "--nodes", "n3,n2,n1", "--write-plan", p.file)
	await(t, "the jobs are archived", func() bool { _, _, code := old.run(write...); return code == 0 })
	old.kill()

	// The first of --peers has no shard, and must not form a cluster of its own.
	f, dataKey := newFleet(t, 3, "--admin-token-file", adminFile), writeKeyFile(t, 2)
	for i, s := range f.nodes {
		p.restore(s, fmt.Sprint("n", i+1), "--data-encryption-key-file", dataKey)
		s.useKeyFile(dataKey)
	}
	if _, err := os.Stat(f.nodes[0].dir); err == nil {
		t.Error("a directory was written for the node without shards")
	}
	f.start()
	refused(t, connect.CodeUnauthenticated, f.nodes[1].jobs().GetJob, &carillonv1.GetJobRequest{Id: "job-0"})
	c := recoveryCLI{f.nodes[0], token}
	c.quarantine("release", "--yes")
	if list := c.must("jobs", "list"); strings.Count(list, "job-") != 8 {
		t.Errorf("the restored jobs are:\n%s", list)
	}
}
