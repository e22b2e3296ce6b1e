package archive

import (
	"context"
	"io"
	"io/fs"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/backup/objstore"
)

// leave creates a file, or a folder if the name ends with a slash.
func leave(t *testing.T, dir objstore.Directory, name, content string) {
	t.Helper()
	if strings.HasSuffix(name, "/") {
		must(t, os.MkdirAll(pathIn(dir, name), 0o700))
	} else {
		must(t, objstore.WriteFile(t.Context(), dir, name, []byte(content)))
	}
}

func TestAnArchiveBeginsAfterAnInterruptedWriteOfItsMarker(t *testing.T) {
	whole := string(encodeDocument(continuousDocument{"id"}))
	for _, name := range []string{continuousMarker, continuousMarker + ".ABCD2345.tmp"} {
		for _, content := range []string{"", whole[:5], whole[:len(whole)-2], "\x00\x00\x00"} {
			dir := objstore.Directory(t.TempDir())
			leave(t, dir, name, content)
			_, err := OpenContinuous(t.Context(), dir, Keys{})
			wantError(t, err, ErrNoArchive, continuousMarker)
			archive, err := InitContinuous(t.Context(), dir, Keys{})
			must(t, err)
			if _, problems, err := archive.Histories(t.Context()); err != nil || len(problems) > 0 {
				t.Errorf("%s with %q: %v, %v", name, content, problems, err)
			}
		}
	}
}

func TestADamagedOrUnrelatedMarkerIsNotReplaced(t *testing.T) {
	for content, dir := range map[string]objstore.Directory{"": newModelCluster(t, Keys{}).dir, "my notes": objstore.Directory(t.TempDir())} {
		leave(t, dir, continuousMarker, content)
		_, err := InitContinuous(t.Context(), dir, Keys{})
		wantError(t, err, ErrDamaged, continuousMarker)
	}
}

func TestAHistoryWithoutAMarkerIsDamagedOnlyIfItHadBegun(t *testing.T) {
	for names, want := range map[string]int{
		"/": 0, "/history.json.ABCD2345.tmp": 0, "/history.json": 0,
		"/log/": 1, "/pruned.json": 1, "/history.json /bases/file": 1, "/history.json.ABCD2345.tmp /bases/file": 1,
	} {
		m := newModelCluster(t, Keys{})
		for name := range strings.FieldsSeq(names) {
			leave(t, m.dir, "20000101T000000Z-abcd"+name, "")
		}
		if histories, problems, err := m.history.archive.Histories(t.Context()); err != nil || len(histories) != 1 || len(problems) != want {
			t.Errorf("%s: %d histories with the problems %v, %v", names, len(histories), problems, err)
		}
	}
}

func TestAnInterruptedRemovalOfAnUnfinishedHistoryIsNotDamage(t *testing.T) {
	m := newModelCluster(t, Keys{})
	leave(t, m.dir, "20000101T000000Z-abcd/", "")
	archive := m.history.archive
	archive.location = &failingRemovals{Location: m.dir}
	wantError(t, (&History{HistoryInfo{ID: "20000101T000000Z-abcd"}, archive}).remove(t.Context()), errCrashed, horizonName)
	if _, problems, err := archive.Histories(t.Context()); err != nil || len(problems) > 0 {
		t.Errorf("the problems are %v, %v", problems, err)
	}
}

// fullDisk is a directory in which files can be created but not written.
type fullDisk struct{ objstore.Directory }

func (d fullDisk) Put(ctx context.Context, name string, _ func(io.Writer) error) error {
	return d.Directory.Put(ctx, name, func(io.Writer) error { return io.ErrShortWrite })
}

func TestAHistoryThatCannotBeginLeavesNoFolder(t *testing.T) {
	dir := fullDisk{objstore.Directory(t.TempDir())}
	archive, err := InitContinuous(t.Context(), dir, Keys{})
	must(t, err)
	_, err = archive.BeginHistory(t.Context(), HistoryInfo{})
	wantError(t, err, io.ErrShortWrite, historyMarker)
	if objects, err := dir.List(t.Context(), ""); err != nil || len(objects) != 1 {
		t.Errorf("the archive has %v, %v", objects, err)
	}
}

func TestAnInterruptedWriteOfAnyFileLeavesTheArchiveRestorable(t *testing.T) {
	m := newModelCluster(t, Keys{})
	m.run(6)
	must(t, m.prune(24*time.Hour))
	must(t, fs.WalkDir(os.DirFS(string(m.dir)), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			leave(t, m.dir, name+".ABCD2345.tmp", "{")
		}
		return err
	}))
	leave(t, m.dir, m.history.path(logFolder, hourOf(m.nowMS+hourMS))+"/", "")
	leave(t, m.dir, m.history.path(basesFolder, timedName(m.nowMS)+"-shard-1.zst"), "rows without a manifest")
	_, problems, err := m.history.archive.Histories(t.Context())
	must(t, err)
	c, err := m.history.Check(t.Context(), io.Discard)
	must(t, err)
	if latest, err := c.Latest(); err != nil || latest != m.nowMS || len(problems)+len(c.Problems) > 0 {
		t.Errorf("the latest time is %d, %v, with the problems %v and %v", latest, err, problems, c.Problems)
	}
	must(t, m.prune(time.Hour))
	m.wantRestored(m.nowMS, "map[1:22 2:22]")
}
