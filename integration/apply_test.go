package integration

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
)

// TestApply plays testdata/apply.txt through the real binary, at a time that stands still: the evening before the clocks of
// New York jump.
//
//	file NAME   writes a file
//	run         runs a shell's lines in the files' directory, up to the first that fails. Standard error is marked
func TestApply(t *testing.T) {
	parallel(t)
	s := startVirtual(t, time.Date(2026, 3, 6, 12, 0, 0, 0, time.UTC))
	dir, bin := t.TempDir(), linkBinary(t)
	datadriven.RunTest(t, "testdata/apply.txt", func(t *testing.T, d *datadriven.TestData) string {
		switch d.Cmd {
		case "file":
			name := filepath.Join(dir, d.CmdArgs[0].Key)
			if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(name, []byte(d.Input), 0o600); err != nil {
				t.Fatal(err)
			}
			return ""
		case "run":
			return s.shell(t, dir, bin, d)
		}
		t.Fatalf("%s: unknown directive %q", d.Pos, d.Cmd)
		return ""
	})
}

// shell runs a script's command lines against the server.
func (s *server) shell(t *testing.T, dir, bin string, d *datadriven.TestData) string {
	t.Helper()
	var out, errs bytes.Buffer
	cmd := exec.Command("sh", "-e", "-c", d.Input)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, &out, &errs
	cmd.Env = append(os.Environ(), "CARILLON_ADDR="+s.addr, "CARILLON_TENANT=default", "PATH="+bin+":"+os.Getenv("PATH"))
	err := cmd.Run()
	text := out.String()
	for line := range strings.Lines(errs.String()) {
		text += "! " + line
	}
	if err != nil {
		text += err.Error() + "\n"
	}
	return text
}

func TestApplyCreatesAFutureJobButSkipsAPastOne(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "1")
	file := filepath.Join(t.TempDir(), "jobs.yaml")
	const jobs = "id: later\nschedule: {at: 2099-01-01T00:00:00Z}\n---\nid: old\nschedule: {at: 2020-01-01T00:00:00Z}\n"
	requireOK(t, os.WriteFile(file, []byte(jobs), 0o600))
	for _, want := range []string{"1 created", "1 unchanged"} {
		if out := s.cli("apply", "-f", file); !strings.Contains(out, want) || !strings.Contains(out, "1 past") {
			t.Fatalf("want %s and 1 past:\n%s", want, out)
		}
	}
}
