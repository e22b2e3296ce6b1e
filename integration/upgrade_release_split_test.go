//go:build upgrade

package integration

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// requireSplitRefused checks that an upgraded node refuses to split while another node runs the release.
func (s *server) requireSplitRefused() {
	s.t.Helper()
	c := (&fleet{t: s.t, nodes: []*server{s}}).failoverClient()
	_, err := c.SplitShard(s.t.Context(), &carillonv1.SplitShardRequest{Shard: 1})
	if !errors.Is(err, client.ErrFailedPrecondition) || !strings.Contains(err.Error(), "upgrade") {
		s.t.Fatalf("a split during the upgrade: %v", err)
	}
}

// splitUnderReleasedClients splits shard 1 and then one of its children, while the released binary creates jobs, runs them and
// follows their events.
func (f *fleet) splitUnderReleasedClients(released string) {
	s, c := f.nodes[0], f.failoverClient()
	command := func(args ...string) *exec.Cmd {
		cmd := exec.Command(released, args...)
		cmd.Env = append(os.Environ(), "CARILLON_ADDR="+s.addr, "CARILLON_TENANT=default")
		return cmd
	}
	run := func(args ...string) string {
		out, err := command(append(args, "--timeout", hangTimeout.String())...).CombinedOutput()
		if err != nil {
			f.t.Fatalf("released carillon %q: %v\n%s", args, err, out)
		}
		return string(out)
	}
	ran := filepath.Join(f.t.TempDir(), "ran")
	worker := s.startProcess(command("work", "--queue", "released", "--", "sh", "-c", `echo "$CARILLON_JOB_ID" >> "$0"`, ran))
	tail := s.startProcess(command("events", "tail", "--consumer", "released", "--queue", "released", "--type", "succeeded", "--oldest"))

	var created []string
	create := func() {
		id := fmt.Sprintf("released-%04d", len(created))
		run("jobs", "create", "--id", id, "--queue", "released", "--in", "500ms")
		created = append(created, id)
	}
	for _, shard := range []uint32{1, 6} {
		f.startSplit(c, shard)
		await(f.t, fmt.Sprintf("shard %d is split", shard), func() bool {
			for range 8 {
				create()
			}
			res, err := c.GetSplit(f.t.Context(), &carillonv1.GetSplitRequest{})
			return err == nil && res.Split.GetPhase() == carillonv1.SplitPhase_SPLIT_PHASE_DONE
		})
	}

	namesAll := func(out string) bool {
		return !slices.ContainsFunc(created, func(id string) bool { return !strings.Contains(out, id) })
	}
	await(f.t, "the released consumer has seen every job succeed", func() bool { return namesAll(tail.log.String()) })
	for _, p := range []*programWorker{worker, tail} {
		if p.signal(syscall.SIGTERM); p.ends() != 0 {
			f.t.Errorf("%s failed", p.cmd)
		}
	}
	ids, err := os.ReadFile(ran)
	if got := slices.Sorted(strings.FieldsSeq(string(ids))); err != nil || !slices.Equal(got, created) {
		f.t.Errorf("the released worker ran %q, want %q: %v", got, created, err)
	}
	if out := run("jobs", "list", "--queue", "released", "--limit", "10000"); !namesAll(out) {
		f.t.Errorf("the released binary does not list all %d jobs:\n%s", len(created), out)
	}
	run("cluster", "status", "--shards")
	run("cluster", "verify")
	run("cluster", "verify", "--shard", "1") // as when a shard splits after the command has listed it
	// The release can copy shards of a higher level, but not check them.
	backup := filepath.Join(f.t.TempDir(), "backup")
	run("backup", "create", "--to", backup)
	recoveryCLI{server: s}.must("backup", "verify", "--from", backup)
}
