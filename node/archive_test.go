package node

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/objstore"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// archiveDir is the location of a test's archive.
type archiveDir struct {
	t    *testing.T
	path string
}

// archiveConfigs returns the configurations of a new cluster with a new archive.
func archiveConfigs(t *testing.T, nodes, shards int) ([]Config, archiveDir) {
	dir := archiveDir{t, filepath.Join(t.TempDir(), "archive")}
	configs := splitConfigs(t, nodes)
	for i := range configs {
		configs[i].Shards, configs[i].Archive = shards, Archive{To: dir.path, Every: 100 * time.Millisecond}
	}
	return configs, dir
}

// unmount makes the archive disappear until mount is called.
func (d archiveDir) unmount() (mount func()) {
	noError(d.t, os.Rename(d.path, d.path+".away"))
	return func() {
		noError(d.t, os.RemoveAll(d.path)) // an upload that was under way may have left a file
		noError(d.t, os.Rename(d.path+".away", d.path))
	}
}

func (d archiveDir) histories() []*archive.History {
	d.t.Helper()
	found, err := archive.OpenContinuous(d.t.Context(), objstore.Directory(d.path), archive.Keys{})
	noError(d.t, err)
	histories, _, err := found.Histories(d.t.Context())
	noError(d.t, err)
	return histories
}

// catalog checks the newest history. Every log must be readable to its end.
func (d archiveDir) catalog() *archive.Catalog {
	d.t.Helper()
	histories := d.histories()
	c, err := histories[len(histories)-1].Check(d.t.Context(), io.Discard)
	noError(d.t, err)
	log := openLog(d.t, c)
	for _, step := range c.Steps() {
		noError(d.t, log.Read(d.t.Context(), step, func(archive.LogEntry) error { return nil }))
	}
	return c
}

func openLog(t *testing.T, c *archive.Catalog) *archive.Log {
	t.Helper()
	log, err := c.Log(c.Steps(), "")
	noError(t, err)
	t.Cleanup(func() { noError(t, log.Close()) })
	return log
}

// wantUnbroken checks that the archive can restore every time from its beginning through a recovery point.
func (d archiveDir) wantUnbroken(recoveryMS int64) *archive.Catalog {
	d.t.Helper()
	c := d.catalog()
	if times := c.Times(); len(times) != 1 || !times[0].Contains(recoveryMS) || len(c.Gaps())+len(c.Problems) > 0 {
		d.t.Fatalf("the recovery point is %d, but the archive has the times %v, the gaps %v and the problems %v", recoveryMS, times, c.Gaps(), c.Problems)
	}
	return c
}

// hasText reports whether the rows or entries that restore a time contain a text.
func hasText(t *testing.T, c *archive.Catalog, ms int64, text string) (found bool) {
	t.Helper()
	plan, err := c.Plan(ms)
	noError(t, err)
	for _, step := range plan.Steps {
		if step.Base != nil {
			noError(t, c.History.ReadBase(t.Context(), *step.Base, func(key, _ []byte) error {
				found = found || bytes.Contains(key, []byte(text))
				return nil
			}))
		}
		log := openLog(t, c)
		step, err = log.Until(t.Context(), step, ms)
		noError(t, err)
		noError(t, log.Read(t.Context(), step, func(e archive.LogEntry) error {
			found = found || bytes.Contains(e.Data, []byte(text))
			return nil
		}))
	}
	return found
}

func (n *splitNode) awaitArchive(what string, condition func(*backend.ArchiveStatus) bool) (s *backend.ArchiveStatus) {
	n.t.Helper()
	awaitNoError(n.t, func() error {
		if s = n.status.Archive(); !condition(s) {
			return fmt.Errorf("waiting for %s; the archive is %+v", what, s)
		}
		return nil
	})
	return s
}

// awaitRecoveryPoint waits until the present can be restored.
func (n *splitNode) awaitRecoveryPoint() int64 {
	n.t.Helper()
	nowMS := n.local.Clock.Now()
	return n.awaitArchive("the recovery point", func(s *backend.ArchiveStatus) bool { return s.RecoveryPointMS >= nowMS }).RecoveryPointMS
}

func (n *splitNode) awaitProblem(text string) {
	n.t.Helper()
	n.awaitArchive(text, func(s *backend.ArchiveStatus) bool { return strings.Contains(s.Problem, text) })
}

func (n *splitNode) awaitBehindAlarm(want bool) (message string) {
	n.t.Helper()
	awaitNoError(n.t, func() error {
		all := n.alarms.List()
		i := slices.IndexFunc(all, func(a backend.Alarm) bool { return a.Name == "archive-behind" })
		if i >= 0 {
			message = all[i].Message
		}
		if (i >= 0) != want {
			return fmt.Errorf("the alarms are %v", all)
		}
		return nil
	})
	return message
}

// createLargeJobs writes more log than a shard keeps without a hold. It avoids JSON, which is slow under the race detector.
func (n *splitNode) createLargeJobs(prefix string) {
	n.t.Helper()
	jobs := carillonv1connect.NewJobServiceClient(testnet.RPCClient(http.DefaultClient, "http://"+n.addr, connecthttp.WithCompressors()))
	tomorrow := &carillonv1.Schedule{When: &carillonv1.Schedule_Delay{Delay: durationpb.New(24 * time.Hour)}}
	for i := range 24 {
		job := &carillonv1.JobSpec{Id: fmt.Sprint(prefix, i), Payload: make([]byte, 200<<10), Schedule: tomorrow}
		awaitNoError(n.t, func() error { // An election may interrupt the call, which is idempotent.
			_, err := jobs.CreateJob(n.t.Context(), &carillonv1.CreateJobRequest{Job: job})
			return err
		})
	}
}

func TestTheArchiveOfAnIdleNodeAdvances(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 2)
	n := startSplitNodes(t, configs...)[0]
	n.succeed("POST", "/v1/queues", map[string]any{"name": "mail"})
	first := n.awaitRecoveryPoint()
	later := n.awaitArchive("a later recovery point", func(s *backend.ArchiveStatus) bool { return s.RecoveryPointMS > first })
	c := dir.wantUnbroken(later.RecoveryPointMS)

	plan, err := c.Plan(later.RecoveryPointMS)
	noError(t, err)
	var names []string
	noError(t, c.ReadControl(t.Context(), plan, func(r *carillonv1.ControlRecord) error {
		names = append(names, r.Name)
		return nil
	}))
	if !slices.Contains(names, "mail") || slices.Contains(names, "signing-key") {
		t.Errorf("the control records are %v", names)
	}
	status := n.must("GET", "/v1/cluster", nil)["archive"].(map[string]any)
	if status["location"] != dir.path || status["history"] != c.History.ID || status["recoveryPoint"] == nil {
		t.Errorf("the status is %v", status)
	}
	if seconds := n.metric("carillon_archive_recovery_point_timestamp_seconds"); seconds < float64(first/1000) {
		t.Errorf("the metric is %v, and the recovery point was %d", seconds, first)
	}
}

func TestAStoppedNodeHasArchivedEverything(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 2)
	configs[0].Archive.Every, configs[0].ShutdownTimeout = 30*time.Second, time.Minute
	for _, prefix := range []string{"first", "second"} {
		n := startSplitNodes(t, configs...)[0]
		n.createJobs(prefix)
		n.stop()
		c := dir.catalog()
		latest, err := c.Latest()
		noError(t, err)
		if !hasText(t, c, latest, fmt.Sprint(prefix, splitJobs-1)) || len(c.Bases) != 2 {
			t.Errorf("the archive lacks the %s jobs, or has %d bases instead of 2", prefix, len(c.Bases))
		}
	}
}

func TestAnOutageWithinTheHoldLeavesNoGap(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 2)
	n := startSplitNodes(t, configs...)[0]
	n.awaitRecoveryPoint()
	mount := dir.unmount()
	n.awaitProblem("mount or share the volume again")
	for i := range 8 { // more than a segment, in one shard
		n.createLargeJobs(fmt.Sprint("{one}", i, "-"))
	}
	n.stop()

	n = startSplitNodes(t, configs...)[0]
	n.createJobs("restarted")
	n.awaitProblem("node n1: " + dir.path)
	if held := n.metric("carillon_archive_held_log_bytes"); held < 36<<20 {
		t.Errorf("%v bytes are held", held)
	}
	mount()
	c := dir.wantUnbroken(n.awaitRecoveryPoint())
	if len(c.Bases) != 2 || len(dir.histories()) != 1 {
		t.Errorf("there are %d bases and %d histories", len(c.Bases), len(dir.histories()))
	}
	sizes := map[string]int{}
	for _, step := range c.Steps() {
		noError(t, openLog(t, c).Read(t.Context(), step, func(e archive.LogEntry) error {
			sizes[e.Object] += len(e.Data)
			return nil
		}))
	}
	if largest := slices.Max(slices.Collect(maps.Values(sizes))); largest < 31<<20 || largest > 33<<20 {
		t.Errorf("the largest segment has %d bytes of entries, want about 32 MiB", largest)
	}
	n.awaitArchive("the release of the hold", func(s *backend.ArchiveStatus) bool { return s.HeldLogBytes == 0 && s.Problem == "" })
}

func TestAnOutageBeyondTheHoldLeavesAGapUntilTheNextBase(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 1)
	configs[0].Archive.LogBytes, configs[0].VirtualClock = 1<<20, time.Date(2026, time.March, 8, 0, 0, 0, 0, time.UTC)
	n := startSplitNodes(t, configs...)[0]
	before := n.awaitRecoveryPoint()
	mount := dir.unmount()
	n.awaitProblem("is missing")
	n.advance(time.Minute)
	n.createLargeJobs("during")
	n.advance(time.Minute)
	// The alarm is due after the first minute, and may not have seen the second yet.
	if message := n.awaitBehindAlarm(true); !strings.Contains(message, "m0s old: node n1: "+dir.path) {
		t.Errorf("the alarm says %q", message)
	}
	n.awaitArchive("a shard without a base", func(s *backend.ArchiveStatus) bool { return slices.Equal(s.AwaitingBase, []uint32{1}) })
	// Every attempt to upload resumes the hold, so it may be dropped more than once.
	if dropped := n.metric("carillon_archive_dropped_holds_total"); dropped < 1 {
		t.Error("no hold was dropped")
	}

	mount()
	after := n.awaitRecoveryPoint()
	n.awaitBehindAlarm(false)
	c := dir.catalog()
	if gaps := c.Gaps(); len(gaps) != 1 || gaps[0].Interval != (archive.Interval{FromMS: before + 1, ToMS: after - 1}) {
		t.Errorf("the gaps are %v, want one between %d and %d", gaps, before, after)
	}
	hasEvents := false
	noError(t, c.History.ReadBase(t.Context(), c.Bases[len(c.Bases)-1], func(key, _ []byte) error {
		hasEvents = hasEvents || key[0] == keys.KindEvent
		return nil
	}))
	if !hasEvents || !hasText(t, c, after, "during23") {
		t.Error("the new base lacks the events or the jobs")
	}
}

func TestBasesAreRenewedAndPrunedByTheNodesClock(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 1)
	configs[0].Archive.Retention, configs[0].VirtualClock = time.Hour, time.Date(2026, time.March, 8, 0, 0, 0, 0, time.UTC)
	n := startSplitNodes(t, configs...)[0]
	n.awaitRecoveryPoint()
	awaitBases := func(want ...int64) {
		awaitNoError(t, func() error {
			c, err := dir.histories()[0].Catalog(t.Context())
			if err == nil && !slices.EqualFunc(c.Bases, want, func(b archive.Base, ms int64) bool { return b.CoveredMS == ms }) {
				err = fmt.Errorf("the bases are %v, want those of %v", c.Bases, want)
			}
			return err
		})
	}
	startMS := n.local.Clock.Now()
	n.advance(24 * time.Hour)
	dayMS := n.awaitRecoveryPoint()
	awaitBases(startMS, dayMS)
	n.advance(2 * time.Hour)
	awaitBases(dayMS)
	dir.wantUnbroken(n.awaitRecoveryPoint())
}

func TestPruningThatKeepsFailingRaisesAnAlarm(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 1)
	configs[0].Archive.Retention, configs[0].VirtualClock = time.Hour, time.Date(2026, time.March, 8, 0, 0, 0, 0, time.UTC)
	n := startSplitNodes(t, configs...)[0]
	n.awaitRecoveryPoint()
	awaitAlarm := func(want bool) {
		n.awaitArchive(fmt.Sprint("the alarm to be ", want), func(*backend.ArchiveStatus) bool {
			n.advance(time.Hour)
			n.awaitRecoveryPoint()
			return slices.ContainsFunc(n.alarms.List(), func(a backend.Alarm) bool { return a.Name == "archive-pruning" }) == want
		})
	}
	obstacle := filepath.Join(dir.path, dir.histories()[0].ID, "bases", "20000101T000000.000Z-obstacle.zst")
	noError(t, os.MkdirAll(filepath.Join(obstacle, "content"), 0o700))
	awaitAlarm(true)
	n.awaitProblem("obstacle")
	noError(t, os.RemoveAll(obstacle))
	awaitAlarm(false)
}

func TestAParentRetiresOnlyAfterItsSealIsArchived(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 1)
	n := startSplitNodes(t, configs...)[0]
	n.awaitRecoveryPoint()
	mount := dir.unmount()
	n.awaitProblem("is missing")
	n.createJobs("parent")
	n.begin(1)
	s := n.awaitPhase(backend.SplitDone)
	n.createJobs("child")
	childMS := n.local.Clock.Now()
	if _, exists := n.local.Host.StatusOf(1); !exists || n.archive.mayRetire(1) {
		t.Fatal("the parent is not kept for the archive")
	}
	mount()
	n.awaitShards(s.Heir, s.Other)
	c := dir.wantUnbroken(n.awaitRecoveryPoint())
	plan, err := c.Plan(childMS)
	noError(t, err)
	if len(plan.Steps) != 3 || plan.Steps[0].Seal == nil || !hasText(t, c, childMS, "parent0") || !hasText(t, c, childMS, "child0") {
		t.Errorf("the time before the children's bases is restored by %+v", plan.Steps)
	}
}

func TestTheArchiveOfAnotherClusterIsRefused(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 1)
	owner := startSplitNodes(t, configs...)[0]
	owner.awaitRecoveryPoint()
	others, _ := archiveConfigs(t, 1, 1)
	others[0].Archive.To = dir.path
	n := startSplitNodes(t, others...)[0]
	n.awaitProblem("is the archive of another cluster, " + owner.status.ClusterID)
	n.createJobs("other")
	if dir.wantUnbroken(owner.awaitRecoveryPoint()); len(dir.histories()) != 1 {
		t.Error("the other cluster has begun a history")
	}
}

func TestANodeThatGoesBackToACopyBeginsANewHistory(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 1)
	run := func(prefix string) int64 {
		n := startSplitNodes(t, configs...)[0]
		defer n.stop()
		n.createJobs(prefix)
		return n.awaitRecoveryPoint()
	}
	run("first")
	earlier := t.TempDir()
	noError(t, os.CopyFS(earlier, os.DirFS(configs[0].DataDir)))
	run("lost")
	configs[0].DataDir = earlier
	recoveryMS := run("again")
	if c := dir.wantUnbroken(recoveryMS); len(dir.histories()) != 2 || hasText(t, c, recoveryMS, "lost0") || !hasText(t, c, recoveryMS, "again0") {
		t.Errorf("the last of %d histories does not have the jobs of the copy", len(dir.histories()))
	}
}

func TestACopyThatHasOvertakenTheArchiveBeginsANewHistory(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 1)
	n := startSplitNodes(t, configs...)[0]
	n.awaitRecoveryPoint()
	n.stop()
	earlier := t.TempDir()
	noError(t, os.CopyFS(earlier, os.DirFS(configs[0].DataDir)))
	n = startSplitNodes(t, configs...)[0]
	n.succeed("POST", "/v1/jobs", map[string]any{"id": "lost", "schedule": map[string]any{"delay": "86400s"}})
	n.awaitRecoveryPoint()
	n.stop()

	mount := dir.unmount()
	configs[0].DataDir = earlier
	n = startSplitNodes(t, configs...)[0]
	n.createLargeJobs("again")
	n.stop()
	mount()
	recoveryMS := startSplitNodes(t, configs...)[0].awaitRecoveryPoint()
	if dir.wantUnbroken(recoveryMS); len(dir.histories()) != 2 {
		t.Errorf("there are %d histories, want 2", len(dir.histories()))
	}
}

func TestALostBaseIsReportedAndReplaced(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 1)
	configs[0].VirtualClock = time.Date(2026, time.March, 8, 0, 0, 0, 0, time.UTC)
	n := startSplitNodes(t, configs...)[0]
	n.awaitRecoveryPoint()
	awaitNoError(t, func() error { // the first check has ended
		_, err := os.Stat(filepath.Join(dir.path, dir.histories()[0].ID, "pruned.json"))
		return err
	})
	lost := dir.catalog().Bases[0].File.Name
	noError(t, os.Remove(filepath.Join(dir.path, lost)))
	n.advance(time.Hour)
	n.awaitProblem(lost)
	n.awaitArchive("a new history", func(s *backend.ArchiveStatus) bool { return s.History != "" && !strings.HasPrefix(lost, s.History) })
	dir.wantUnbroken(n.awaitRecoveryPoint())
	if message := n.awaitBehindAlarm(true); !strings.Contains(message, lost) {
		t.Errorf("the alarm says %q", message)
	}
}

func TestADiskAtItsReserveDropsTheHoldDuringAnOutage(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 1)
	n := startSplitNodes(t, configs...)[0]
	before := n.awaitRecoveryPoint()
	mount := dir.unmount()
	n.awaitProblem("is missing")
	for i := range 4 { // more than tuning.LogTailBytes
		n.createLargeJobs(fmt.Sprint("during", i, "-"))
	}
	n.stop()

	configs[0].DiskReserveBytes = maxDiskReserveBytes
	n = startSplitNodes(t, configs...)[0]
	awaitNoError(t, func() error {
		if held, dropped := n.status.Archive().HeldLogBytes, n.metric("carillon_archive_dropped_holds_total"); held != 0 || dropped == 0 {
			return fmt.Errorf("%d bytes are held, and %v holds were dropped", held, dropped)
		}
		return nil
	})
	mount()
	after := n.awaitRecoveryPoint()
	if c := dir.catalog(); len(dir.histories()) != 1 || hasText(t, c, before, "during0") || !hasText(t, c, after, "during0") {
		t.Errorf("%d histories do not restore the times before and after the outage", len(dir.histories()))
	}
}

func TestARebuiltControlPlaneBeginsANewHistory(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 1)
	n := startSplitNodes(t, configs...)[0]
	n.awaitRecoveryPoint()
	n.stop()
	noError(t, os.RemoveAll(n.node.dir.EtcdDir()))
	if dir.wantUnbroken(startSplitNodes(t, configs...)[0].awaitRecoveryPoint()); len(dir.histories()) != 2 {
		t.Errorf("there are %d histories, want 2", len(dir.histories()))
	}
}

func TestAClustersArchiveHasNoGap(t *testing.T) {
	testtier.Slow(t)
	configs, dir := archiveConfigs(t, 3, 1)
	nodes := startSplitNodes(t, configs...)
	nodes[0].awaitRecoveryPoint()
	nodes[0].createJobs("first")

	t.Log("a shard is split")
	nodes[0].begin(1)
	s := nodes[0].awaitPhase(backend.SplitDone)
	awaitNoError(t, func() error {
		_, hasParent := nodes[0].local.Host.StatusOf(1)
		if positions, err := dir.histories()[0].Positions(t.Context(), []uint32{s.Heir, s.Other}); len(positions) != 2 || hasParent {
			return fmt.Errorf("the children's positions are %v (%v), and the parent is there: %t", positions, err, hasParent)
		}
		return nil
	})
	dir.wantUnbroken(nodes[0].awaitRecoveryPoint())

	t.Log("a leader fails with entries that only the followers' holds keep")
	mount := dir.unmount()
	nodes[0].awaitProblem("is missing")
	nodes[0].createLargeJobs("{one}held")
	leader := -1
	awaitNoError(t, func() error {
		id := nodes[0].local.Map.ShardOf("default", "{one}held")
		if leader = slices.IndexFunc(nodes, func(n *splitNode) bool { return n.local.Serves(id) }); leader < 0 {
			return fmt.Errorf("shard %d has no leader", id)
		}
		return nil
	})
	nodes[leader].node.work.Cancel() // it neither hands over nor archives again
	nodes[leader].stop()
	mount()
	survivor := nodes[(leader+1)%3]
	survivor.createJobs("second")
	bases := len(dir.wantUnbroken(survivor.awaitRecoveryPoint()).Bases)

	t.Log("all nodes restart")
	for _, n := range nodes {
		n.node.work.Cancel()
	}
	for _, n := range nodes {
		n.stop()
	}
	for _, n := range startSplitNodes(t, configs...) {
		if c := dir.wantUnbroken(n.awaitRecoveryPoint()); len(c.Bases) != bases || len(dir.histories()) != 1 {
			t.Fatalf("there are %d bases instead of %d, in %d histories", len(c.Bases), bases, len(dir.histories()))
		}
	}
}

func TestANodeWithoutTheClustersLocationIsNamed(t *testing.T) {
	testtier.Slow(t)
	configs, dir := archiveConfigs(t, 3, 1)
	nodes := startSplitNodes(t, configs...)
	nodes[0].awaitRecoveryPoint()
	restart := func(location string) {
		nodes[2].stop()
		configs[2].Archive.To = location
		nodes[2] = startSplitNodes(t, configs[2])[0]
	}
	wrong := filepath.Join(t.TempDir(), "wrong")
	restart(wrong)
	nodes[0].awaitProblem("node n3: its location " + wrong + " differs")
	restart("")
	nodes[0].awaitProblem("node n3: it runs without --archive-to")
	nodes[2].createJobs("job")
	if _, err := os.Stat(wrong); err == nil || len(dir.histories()) != 1 {
		t.Errorf("a second archive or history was begun")
	}
	dir.wantUnbroken(nodes[0].status.Archive().RecoveryPointMS)
}

func TestArchiveSettingsAreValidated(t *testing.T) {
	const day = 24 * time.Hour
	for i, tc := range []struct {
		change func(*Config, *Archive)
		want   string
	}{
		{func(_ *Config, a *Archive) {
			a.Retention, a.Every, a.BaseEvery, a.LogBytes = time.Hour, 100*time.Millisecond, time.Second, 1<<20
		}, ""},
		{func(_ *Config, a *Archive) {
			a.Retention, a.Every, a.BaseEvery, a.LogBytes = 3660*day, 30*time.Second, 366*day, 1<<40
		}, ""},
		{func(_ *Config, a *Archive) { a.Retention = time.Hour - 1 }, "archive-retention: "},
		{func(_ *Config, a *Archive) { a.Retention = 3660*day + 1 }, "archive-retention: "},
		{func(_ *Config, a *Archive) { a.Every = 100*time.Millisecond - 1 }, "archive-every: "},
		{func(_ *Config, a *Archive) { a.Every = 30*time.Second + 1 }, "archive-every: "},
		{func(_ *Config, a *Archive) { a.BaseEvery = time.Second - 1 }, "archive-base-every: "},
		{func(_ *Config, a *Archive) { a.BaseEvery = 366*day + 1 }, "archive-base-every: "},
		{func(_ *Config, a *Archive) { a.LogBytes = 1<<20 - 1 }, "archive-log-bytes: "},
		{func(_ *Config, a *Archive) { a.LogBytes = 1<<40 + 1 }, "archive-log-bytes: "},
		{func(_ *Config, a *Archive) { a.Recipients = []string{"age1"} }, "archive-recipient: value 1"},
		{func(c *Config, _ *Archive) { c.Security.EncryptionKeyFile = "key" }, "archive-recipient: is required"},
		{func(_ *Config, a *Archive) { a.To = "https://localhost/bucket" }, "belongs in --archive-s3-endpoint"},
		{func(c *Config, a *Archive) { a.To = filepath.Join(c.DataDir, "archive") }, "is in the data directory"},
		{func(c *Config, _ *Archive) { c.InMemory = true }, "archive-to: an in-memory node"},
	} {
		cfg := DefaultConfig()
		cfg.Logger, cfg.Archive.To = slog.New(slog.DiscardHandler), cfg.DataDir+"-archive"
		tc.change(&cfg, &cfg.Archive)
		if err := cfg.Validate(); (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("case %d: got %v, want %q", i, err, tc.want)
		}
	}
}
