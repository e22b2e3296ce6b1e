package backups

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/objstore"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/shard"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// writeArchive writes an encrypted archive of one shard to "a" in a new working directory, and returns its history and its base's file.
func writeArchive(t *testing.T) (history, baseFile string) {
	const nowMS = 1_700_000_000_000
	t.Chdir(t.TempDir())
	must(t, os.WriteFile("key", []byte(strings.Repeat("f0", 32)), 0o600))
	keys, err := archive.LoadKeyFile("key")
	must(t, err)
	continuous, err := archive.InitContinuous(t.Context(), objstore.Directory("a"), keys)
	must(t, err)
	h, err := continuous.BeginHistory(t.Context(), archive.HistoryInfo{ClusterID: "cluster", StartMS: nowMS})
	must(t, err)
	base, err := h.WriteBase(t.Context(), archive.Base{Shard: 1, Index: 1, CoveredMS: nowMS},
		func(add func(key, value []byte) error) error { return add([]byte("m"), []byte("1")) })
	must(t, err)
	w := h.NewSegmentWriter()
	w.Begin(nowMS)
	must(t, w.AddSection(archive.Section{Shard: 1, After: 1, Last: 1, CoveredMS: nowMS, Base: base.Name}, nil))
	must(t, w.AddControl(shard.EvenMap(1, 1), nil))
	_, err = w.Commit(t.Context())
	must(t, err)
	return h.ID, base.File.Name
}

// wantRun runs a backup command, checks whether it succeeds and what it prints, and returns its output followed by its error.
func wantRun(t *testing.T, line string, succeeds bool, phrases ...string) string {
	t.Helper()
	var out strings.Builder
	app := cmd.NewApp(&cmd.Command{Name: "carillon", Subcommands: []*cmd.Command{Command()}}, "", client.New)
	app.Writer, app.ErrWriter = &out, &out
	err := app.RunContext(t.Context(), cmd.Arrange(app, strings.Fields("carillon backup "+line)))
	text := errors.Join(errors.New(out.String()), err).Error()
	for _, phrase := range phrases {
		if (err == nil) != succeeds || !strings.Contains(text, phrase) {
			t.Errorf("backup %s: want success %t and %q, got:\n%s", line, succeeds, phrase, text)
		}
	}
	return text
}

func TestStrayFilesAreNamedButAreNotDamage(t *testing.T) {
	history, _ := writeArchive(t)
	hours, err := filepath.Glob(filepath.Join("a", history, "log", "*"))
	must(t, err)
	for _, dir := range append(hours, "a", filepath.Join("a", history), filepath.Join("a", history, "bases")) {
		must(t, os.WriteFile(filepath.Join(dir, "notes.txt"), []byte("text"), 0o600))
	}
	out := wantRun(t, "verify --from a --checksums-only", false, "no gaps", "the archive is intact")
	if strings.Count(out, "is not part of the archive") != 4 || strings.Contains(out, "damaged") {
		t.Errorf("the output is:\n%s", out)
	}
	wantRun(t, "verify --from a --checksums-only -o json", false, `"result": "foreign"`, `"notes.txt"`)
	wantRun(t, "list --from a", true, "no gaps", "notes.txt")
}

func TestADamagedBaseIsNamedOnceAndQualifiesTheTimes(t *testing.T) {
	_, base := writeArchive(t)
	file := filepath.Join("a", base)
	content, err := os.ReadFile(file)
	must(t, err)
	content[len(content)-1] ^= 1
	must(t, os.WriteFile(file, content, 0o600))
	out := wantRun(t, "verify --from a --checksums-only", false, "fails if it needs one of the files", "move the damaged ones out")
	if strings.Contains(out, "no gaps") || strings.Count(out, base) != 1 {
		t.Errorf("the output is:\n%s", out)
	}
	must(t, os.Remove(file))
	wantRun(t, "list --from a", false, "files are missing or damaged: the archive lacks the base or log of shard 1")
}

func TestWritingAPlanNeedsNoKey(t *testing.T) {
	writeArchive(t)
	wantRun(t, "restore --from a --at latest --nodes n1,n2 --write-plan plan.json", true, "--encryption-key-file if")
	wantRun(t, "restore --plan plan.json --name n1 --data d", false, "is encrypted")
}

func TestAHistorysFolderIsExplained(t *testing.T) {
	history, _ := writeArchive(t)
	wantRun(t, "list --from a/"+history, false, "give its parent as --from, and add --history "+history)
}
