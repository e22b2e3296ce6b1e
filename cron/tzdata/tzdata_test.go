package tzdata

import (
	"archive/zip"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
)

const builtinZip = "../zoneinfo.zip"

// now is a day on which the built-in data is current.
var now = cron.BuiltinZoneData().Released()

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// nextRelease is the built-in data as the first release of the next year, in which Berlin has moved to Tokyo's time.
func nextRelease() *Release {
	r := must(Read(builtinZip))
	r.Version = fmt.Sprintf("%da", now.Year()+1)
	r.Files["Europe/Berlin"] = r.Files["Asia/Tokyo"]
	return r
}

func write(t *testing.T, name string, data []byte) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, data, 0o644); err != nil {
		t.Fatal(err)
	}
	return name
}

func wantTokyoTime(t *testing.T, path string, zones ...string) {
	t.Helper()
	data, err := Load(path, now)
	if err != nil {
		t.Fatal(err)
	}
	for _, zone := range zones {
		if _, offset := must(data.Load(zone)).Local(now); offset != 9*3600 || data.Version() != nextRelease().Version {
			t.Errorf("%s has offset %d in version %s", zone, offset, data.Version())
		}
	}
	if got, want := len(data.Names()), len(cron.ZoneNames()); got != want {
		t.Errorf("%d zones, want %d", got, want)
	}
}

func TestBuiltinArchiveIsReproducible(t *testing.T) {
	r := must(Read(builtinZip))
	if !bytes.Equal(must(r.Zip()), must(os.ReadFile(builtinZip))) || r.Version != cron.ZoneVersion() || !r.Date.Equal(now) {
		t.Errorf("%s of %v does not give the built-in archive", r.Version, r.Date)
	}
}

func TestLoadsADirectoryAsSystemsInstallIt(t *testing.T) {
	r, dir := nextRelease(), t.TempDir()
	delete(r.Files, "Japan")      // a link
	delete(r.Files, "US/Pacific") // packaged separately
	for name, data := range r.Files {
		write(t, filepath.Join(dir, name), data)
	}
	write(t, filepath.Join(dir, "tzdata.zi"), []byte("# version "+r.Version+"\nL Asia/Tokyo US/Pacific\n"))
	for _, name := range []string{"right/UTC", "posixrules", "Europe/Berlin.bak", "zone.tab"} {
		write(t, filepath.Join(dir, name), r.Files["UTC"])
	}
	write(t, filepath.Join(dir, "leapseconds"), []byte("# a table"))
	for link, target := range map[string]string{"Japan": "Asia/Tokyo", "localtime": "nowhere", "Loop": "."} {
		if err := os.Symlink(target, filepath.Join(dir, link)); err != nil {
			t.Fatal(err)
		}
	}
	wantTokyoTime(t, dir, "Europe/Berlin", "Japan", "US/Pacific")
}

func TestLoadsACompressedZipOfADirectory(t *testing.T) {
	r := nextRelease()
	tree := fstest.MapFS{"share/zoneinfo/version": {Data: []byte("\ufeff" + r.Version + "\r\n")}}
	for name, data := range r.Files {
		tree["share/zoneinfo/"+name] = &fstest.MapFile{Data: data}
	}
	wantTokyoTime(t, write(t, filepath.Join(t.TempDir(), "z.zip"), zipOf(t, tree)), "Europe/Berlin")
}

func zipOf(t *testing.T, tree fstest.MapFS) []byte {
	var out bytes.Buffer
	archive := zip.NewWriter(&out)
	if err := archive.AddFS(tree); err != nil {
		t.Fatal(err)
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func TestTheBuiltinReleaseIsAccepted(t *testing.T) {
	for _, path := range []string{"", builtinZip} {
		if data, err := Load(path, time.Time{}); err != nil || data != cron.BuiltinZoneData() {
			t.Errorf("%q: %v", path, err)
		}
	}
}

func TestUnusableDataIsRefusedInOneLine(t *testing.T) {
	changed := func(change func(*Release)) string {
		r := nextRelease()
		change(r)
		return write(t, filepath.Join(t.TempDir(), "z.zip"), must(r.Zip()))
	}
	for want, path := range map[string]string{
		"no such file":             filepath.Join(t.TempDir(), "missing"),
		"names the release":        t.TempDir(),
		"complete zip file":        write(t, filepath.Join(t.TempDir(), "z.zip"), must(os.ReadFile(builtinZip))[:9999]),
		"no compiled zone files":   changed(func(r *Release) { clear(r.Files) }),
		"not a version":            changed(func(r *Release) { r.Version = "unknown" }),
		"older than the built-in":  changed(func(r *Release) { r.Version = "2025c" }),
		"a year in the future":     changed(func(r *Release) { r.Version = fmt.Sprintf("%da", now.Year()+2) }),
		"other rules for Europe/B": changed(func(r *Release) { r.Version = cron.ZoneVersion() }),
		"such as US/Pacific":       changed(func(r *Release) { delete(r.Files, "US/Pacific") }),
		"Cuba: the file is trunc":  changed(func(r *Release) { r.Files["Cuba"] = r.Files["Cuba"][:100] }),
	} {
		_, err := Load(path, now)
		if got := fmt.Sprint(err); !strings.Contains(got, want) || !strings.HasPrefix(got, path) || strings.Contains(got, "\n") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestLimits(t *testing.T) {
	// tree has a version file, a zone, and n files of a size.
	tree := func(n, size int) fstest.MapFS {
		tree := fstest.MapFS{"+VERSION": {Data: []byte("2026f")}, "UTC": {Data: []byte("TZif")}}
		data := make([]byte, size)
		for i := range n {
			tree[fmt.Sprint("F", i)] = &fstest.MapFile{Data: data}
		}
		return tree
	}
	full := tree(maxTotalBytes/maxFileBytes, maxFileBytes)
	full["F0"].Data = full["F0"].Data[len("TZif"):]
	for want, c := range map[string]struct{ most, tooMuch fstest.MapFS }{
		"more than 5000 files":        {tree(maxEntries-2, 0), tree(maxEntries-1, 0)},
		"F0 has more than 1 MiB":      {tree(1, maxFileBytes), tree(1, maxFileBytes+1)},
		"files have more than 16 MiB": {full, tree(maxTotalBytes/maxFileBytes, maxFileBytes)},
	} {
		name := filepath.Join(t.TempDir(), "z.zip")
		if _, err := Read(write(t, name, zipOf(t, c.most))); err != nil {
			t.Errorf("at the limit: %v", err)
		}
		if _, err := Read(write(t, name, zipOf(t, c.tooMuch))); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	for size, want := range map[int]string{maxTotalBytes: "complete zip file", maxTotalBytes + 1: "more than 16 MiB"} {
		if _, err := Read(write(t, filepath.Join(t.TempDir(), "z.zip"), make([]byte, size))); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("a file of %d bytes: %v", size, err)
		}
	}
}

func TestReleaseDateIsWithinTheVersionsYear(t *testing.T) {
	for modified, want := range map[string]string{"2027-03-05": "2027-03-05", "2029-01-01": "2027-12-31", "1970-01-01": "2027-12-31"} {
		if got := releaseDate("2027a", must(time.Parse(time.DateOnly, modified))).Format(time.DateOnly); got != want {
			t.Errorf("modified %s: released %s, want %s", modified, got, want)
		}
	}
}
