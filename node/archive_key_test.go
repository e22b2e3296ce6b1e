package node

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/objstore"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func newArchiveKey(t *testing.T) (recipients []string, keys archive.Keys) {
	//lint:ignore SA1019 This is the kind of key that cluster init writes.
	identity, err := age.GenerateX25519Identity()
	noError(t, err)
	file := filepath.Join(t.TempDir(), "archive.key")
	noError(t, os.WriteFile(file, []byte(identity.String()), 0o600))
	keys, err = archive.LoadKeyFile(file)
	noError(t, err)
	return []string{identity.Recipient().String()}, keys
}

func (n *splitNode) awaitKeyChange(text string) {
	n.t.Helper()
	n.awaitArchive(text, func(s *backend.ArchiveStatus) bool { return strings.Contains(s.KeyChange, text) })
}

// wantReadable checks that keys can read the bases and entries that restore a time, and that these have a job.
func (d archiveDir) wantReadable(keys archive.Keys, ms int64, job string) *archive.Catalog {
	d.t.Helper()
	found, err := archive.OpenContinuous(d.t.Context(), objstore.Directory(d.path), keys)
	noError(d.t, err)
	h, err := found.History(d.t.Context(), d.histories()[0].ID)
	noError(d.t, err)
	c, err := h.Catalog(d.t.Context())
	noError(d.t, err)
	if !hasText(d.t, c, ms, job) {
		d.t.Errorf("the archive lacks %s", job)
	}
	return c
}

func TestANewArchiveKeyBeginsNewBasesAndIsReportedUntilTheOldFilesArePruned(t *testing.T) {
	configs, dir := archiveConfigs(t, 1, 2)
	configs[0].Archive.Retention, configs[0].VirtualClock = time.Hour, time.Date(2026, time.March, 8, 0, 0, 0, 0, time.UTC)
	configs[0].Archive.Recipients, _ = newArchiveKey(t)
	n := startSplitNodes(t, configs...)[0]
	n.createJobs("old")
	n.awaitRecoveryPoint()
	n.stop()

	recipients, keys := newArchiveKey(t)
	configs[0].Archive.Recipients, configs[0].VirtualClock = recipients, configs[0].VirtualClock.Add(time.Minute)
	n = startSplitNodes(t, configs...)[0]
	const want = "keep the earlier key: times before 2026-03-08T00:01:00Z need it, " +
		"and it can be discarded when their files have been pruned, by about 2026-03-09T04:01:00Z"
	n.awaitKeyChange(want)
	if status := n.must("GET", "/v1/cluster", nil)["archive"].(map[string]any); status["keyChange"] != want {
		t.Errorf("the status is %v", status)
	}
	if c := dir.wantReadable(keys, n.awaitRecoveryPoint(), "old0"); len(c.Bases) != 4 {
		t.Errorf("there are %d bases, want two of each shard", len(c.Bases))
	}
	n.advance(23 * time.Hour)
	n.awaitArchive("the end of the change", func(s *backend.ArchiveStatus) bool {
		n.advance(time.Hour)
		n.awaitRecoveryPoint()
		return s.KeyChange == ""
	})
}

func TestARollingRestartChangesTheArchiveKey(t *testing.T) {
	testtier.Slow(t)
	configs, dir := archiveConfigs(t, 3, 3)
	old, _ := newArchiveKey(t)
	for i := range configs {
		configs[i].Archive.Recipients = old
	}
	nodes := startSplitNodes(t, configs...)
	nodes[0].awaitRecoveryPoint()
	recipients, keys := newArchiveKey(t)
	for i := range nodes {
		if i > 0 {
			nodes[0].awaitKeyChange("the nodes differ")
		}
		nodes[i].createJobs(fmt.Sprint("round", i, "-"))
		nodes[i].stop()
		configs[i].Archive.Recipients = recipients
		nodes[i] = startSplitNodes(t, configs[i])[0]
	}
	for _, n := range nodes {
		n.awaitKeyChange("can be discarded")
	}
	dir.wantReadable(keys, nodes[0].awaitRecoveryPoint(), "round2-0")
}
