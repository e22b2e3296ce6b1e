package integration

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// snapshotDir copies the node's data directory as a volume snapshot would: a running node is frozen meanwhile.
func (s *server) snapshotDir() string {
	s.t.Helper()
	if s.Cmd.Process.Signal(syscall.SIGSTOP) == nil {
		defer func() { _ = s.Cmd.Process.Signal(syscall.SIGCONT) }()
	}
	to := filepath.Join(s.t.TempDir(), "copy")
	copyTree(s.t, s.dir, to)
	return to
}

func copyTree(t *testing.T, from, to string) {
	t.Helper()
	if err := os.RemoveAll(to); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("cp", "-a", from, to).CombinedOutput(); err != nil {
		t.Fatalf("copy %s: %v\n%s", from, err, out)
	}
}

func (s *server) emptyDir() {
	s.t.Helper()
	if err := os.RemoveAll(s.dir); err != nil {
		s.t.Fatal(err)
	}
}

// dataChecksums returns the checksum of every file in the data directory except LOCK, which holds no data.
func (s *server) dataChecksums() map[string][sha256.Size]byte {
	s.t.Helper()
	sums := map[string][sha256.Size]byte{}
	err := filepath.WalkDir(s.dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || path == filepath.Join(s.dir, "LOCK") {
			return err
		}
		content, err := os.ReadFile(path)
		sums[path] = sha256.Sum256(content)
		return err
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return sums
}

// startIsRefused checks that a start ends with exit code 1 and one line that contains every phrase, and changes no data.
func (s *server) startIsRefused(phrases ...string) {
	s.t.Helper()
	before := s.dataChecksums()
	s.launch()
	s.endsRefused(phrases...)
	if !maps.Equal(before, s.dataChecksums()) {
		s.t.Errorf("the refused start has changed the data directory\n%s", s.log)
	}
}

func (s *server) endsRefused(phrases ...string) {
	s.t.Helper()
	code := s.exitCode()
	lines := strings.Split(strings.TrimSpace(s.log.String()), "\n")
	missing := slices.ContainsFunc(phrases, func(phrase string) bool { return !strings.Contains(lines[len(lines)-1], phrase) })
	if code != 1 || missing {
		s.t.Fatalf("exit code %d, want 1 and a last line with %q\n%s", code, phrases, s.log)
	}
}

func (s *server) createLater(prefix string, n int) {
	s.t.Helper()
	s.createMany(n, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: fmt.Sprint(prefix, i), Schedule: in(time.Hour)}
	})
}

func (s *server) hasJobs(prefix string, n int) {
	s.t.Helper()
	for i := range n {
		s.job(fmt.Sprint(prefix, i))
	}
}

func startWholeFleet(t *testing.T) (f *fleet, n1, n2, n3 *server) {
	t.Helper()
	f = startFleet(t, 3, "--shards", "2")
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	return f, f.nodes[0], f.nodes[1], f.nodes[2]
}

// n1 and n3 acknowledge jobs while n2 is down. Then n1 dies and n3 is restored. n2 and the restored n3 must not become a
// majority without those jobs.
func TestARestoredNodeFormsNoMajorityWithALaggingOne(t *testing.T) {
	t.Parallel()
	for name, stopped := range map[string]bool{"copied while stopped": true, "copied while running": false} {
		t.Run(name, func(t *testing.T) {
			parallel(t)
			f, n1, n2, n3 := startWholeFleet(t)
			if stopped {
				n3.stop()
			}
			backup := n3.snapshotDir()
			if stopped {
				n3.start()
			}
			// While n1 is away every write needs n2 and n3, so n2 is certain to see n3 move past the backup.
			n1.stop()
			n2.createLater("seen-", 10)
			n1.start()
			n2.stop()
			n1.createLater("missed-", 20)
			n1.kill()
			n3.kill()
			copyTree(t, backup, n3.dir)

			n2.launch()
			n3.startIsRefused("older than the cluster", "node n2", "empty")
			n2.kill()
			n3.startIsRefused("older than the cluster", "empty") // with no peer to ask

			n3.emptyDir()
			for _, s := range f.nodes {
				s.launch()
			}
			f.awaitReady()
			n3.hasJobs("missed-", 20)
		})
	}
}

// n3 is copied after n2 has stopped, so only n1 can know that the copy is old. When n1 returns, the loss must not stay silent,
// and n1's directory must keep the jobs.
func TestANodeThatHoldsWhatTheClusterLostRefusesToRejoin(t *testing.T) {
	parallel(t)
	_, n1, n2, n3 := startWholeFleet(t)
	n2.stop()
	backup := n3.snapshotDir()
	n1.createLater("missed-", 20)
	n1.stop()
	n3.kill()
	copyTree(t, backup, n3.dir)
	n2.launch()
	n3.start()

	n1.startIsRefused("acknowledged writes that the cluster has lost", "node n3", "carillon cluster rescue")
	n2.kill()
	n3.kill()
	if out, code := n1.rescue("n1\n"); code != 0 {
		t.Fatalf("rescue: exit code %d\n%s", code, out)
	}
	n1.start()
	n1.hasJobs("missed-", 20)
}

// killAfterSyncedWrite kills victim, which every write must need, and returns the position of an acknowledged write in its newest
// write-ahead log. It tries again if the store began a new log after that write.
func killAfterSyncedWrite(other, victim *server) (log string, offset int64) {
	t := victim.t
	for try := range 10 {
		marker := fmt.Sprintf("marker%d-", try)
		other.createLater(marker+"first", 1)
		other.createLater(marker+"second", 1)
		victim.kill()
		logs, err := filepath.Glob(filepath.Join(victim.dir, "pebble", "*.log"))
		if err != nil || len(logs) == 0 {
			t.Fatalf("no write-ahead log: %v", err)
		}
		log = logs[len(logs)-1]
		content, err := os.ReadFile(log)
		if err != nil {
			t.Fatal(err)
		}
		if at := strings.Index(string(content), marker+"first"); at >= 0 && strings.Contains(string(content[at:]), marker+"second") {
			return log, int64(at)
		}
		victim.start()
	}
	t.Fatal("the newest write-ahead log never held the last writes")
	return "", 0
}

func TestAnOldOrDamagedDirectoryIsRefusedByAHealthyCluster(t *testing.T) {
	parallel(t)
	f, n1, n2, n3 := startWholeFleet(t)
	old := n3.snapshotDir()
	n2.stop() // so that every write needs n3
	n1.createLater("job-", 40)
	log, offset := killAfterSyncedWrite(n1, n3)
	n2.start()
	crashed := n3.snapshotDir()

	copyTree(t, old, n3.dir)
	n3.startIsRefused("older than the cluster", "move the directory away")

	copyTree(t, crashed, n3.dir)
	// Without its record of what was synced, the store cannot see the damage by itself. The peers must.
	if err := os.Remove(filepath.Join(n3.dir, "pebble", "SYNCED")); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(log, offset); err != nil {
		t.Fatal(err)
	}
	n3.startIsRefused("older than the cluster", "move the directory away")

	copyTree(t, crashed, n3.dir) // the current directory is accepted after these refusals
	n3.start()
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	n3.hasJobs("job-", 40)
}

func TestACopyOfARunningNodeIsRefused(t *testing.T) {
	parallel(t)
	f, n1, _, n3 := startWholeFleet(t)
	twin := &server{t: t, dir: n3.snapshotDir(), addr: freeAddr(t), http: newHTTPClient()}
	t.Cleanup(twin.kill)
	for _, flags := range [][]string{{"--peers", strings.Replace(f.peers, n3.addr, twin.addr, 1)}, {"--join", n1.addr}} {
		twin.args = append([]string{"--name", "n3", "--cluster-secret-file", f.secret}, flags...)
		twin.startIsRefused("is a copy", n3.addr)
	}
	twin.args = nil
	twin.startIsRefused("belongs to a cluster of several nodes", "--peers")

	if code, body := n3.get("/readyz"); code != http.StatusOK {
		t.Fatalf("the original is not ready: %s\n%s", body, n3.log)
	}
	n3.stop()
	n3.start() // the copy has not used up its next start
}

func TestNodesThatRanAloneAreNotMerged(t *testing.T) {
	parallel(t)
	f := newFleet(t, 3, "--shards", "2")
	n1, n2 := f.nodes[0], f.nodes[1]
	for _, s := range []*server{n1, n2} {
		clustered := s.args
		s.args = []string{"--name", clustered[1], "--shards", "2"}
		s.start()
		s.stop()
		s.args = clustered
	}
	n1.start()
	n2.startIsRefused("n1 at "+n1.addr+" belongs to cluster", "cannot be merged")

	// n2 cannot see n1 during its start, and finds it later.
	if err := n1.Cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	n2.start()
	if err := n1.Cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	select {
	case <-n1.Exited:
		n1.endsRefused("cannot be merged")
	case <-n2.Exited:
		n2.endsRefused("cannot be merged")
	case <-time.After(hangTimeout):
		t.Fatalf("both clusters keep serving\n%s\n%s", n1.log, n2.log)
	}
}

func TestPartsOfDifferentBackupsAreRefused(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "2")
	s.stop()
	old := s.snapshotDir()
	s.start()
	s.createLater("job-", 5)
	s.stop()
	current := s.snapshotDir()
	for _, part := range []string{"ident", "pebble"} {
		copyTree(t, filepath.Join(old, part), filepath.Join(s.dir, part))
		for range 2 {
			s.startIsRefused("different backups", "restore the whole data directory")
		}
		copyTree(t, current, s.dir)
	}
	s.start()
	s.hasJobs("job-", 5)
}

func TestAForeignOrNewerControlPlaneIsRefused(t *testing.T) {
	parallel(t)
	other, s := startServer(t, "", "--shards", "2"), startServer(t, "", "--shards", "2")
	other.stop()
	s.stop()
	old := s.snapshotDir()
	s.start()
	s.stop()
	for _, from := range []string{other.dir, s.snapshotDir()} {
		copyTree(t, old, s.dir)
		copyTree(t, filepath.Join(from, "etcd"), filepath.Join(s.dir, "etcd"))
		s.startIsRefused("etcd directory are from different backups or nodes", "restore the whole data directory")
	}
}

func TestASingleNodeWithoutItsControlPlanesLogIsToldToRebuildIt(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "2")
	s.createLater("job-", 5)
	s.stop()
	if err := os.RemoveAll(filepath.Join(s.dir, "etcd", "member", "wal")); err != nil {
		t.Fatal(err)
	}
	s.startIsRefused("its log is missing", "rebuilt from the shards")
	if err := os.RemoveAll(filepath.Join(s.dir, "etcd")); err != nil {
		t.Fatal(err)
	}
	s.start()
	s.hasJobs("job-", 5)
}
