//go:build upgrade

package integration

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// splitDuring splits a shard, calls work until that is done, and returns one of the children.
func (f *fleet) splitDuring(shard uint32, work func()) (child uint32) {
	c := f.failoverClient()
	f.startSplit(c, shard)
	var split *carillonv1.Split
	await(f.t, fmt.Sprintf("shard %d is split", shard), func() bool {
		work()
		res, _ := c.GetSplit(f.t.Context(), &carillonv1.GetSplitRequest{})
		split = res.GetSplit()
		return split.GetShard() == shard && split.GetPhase() == carillonv1.SplitPhase_SPLIT_PHASE_DONE
	})
	return split.Children[1].Shard
}

// splitUnderReleasedClients splits shard 1 and then one of its children, while the released binary creates jobs, runs them and
// follows their events.
func (f *fleet) splitUnderReleasedClients(released string) {
	s := f.nodes[0]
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
		for range 8 {
			id := fmt.Sprintf("released-%04d", len(created))
			run("jobs", "create", "--id", id, "--queue", "released", "--in", "500ms")
			created = append(created, id)
		}
	}
	child := f.splitDuring(1, create)
	f.splitDuring(child, create)

	namesAll := func(out string) bool {
		return !slices.ContainsFunc(created, func(id string) bool { return !strings.Contains(out, id) })
	}
	await(f.t, "the released consumer has seen every job succeed", func() bool { return namesAll(tail.log.String()) })
	for _, p := range []*programWorker{worker, tail} {
		if p.signal(syscall.SIGTERM); p.ends() != 0 {
			f.t.Errorf("%s failed", p.Cmd)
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
