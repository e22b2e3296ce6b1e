package crontab

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
)

func TestRecipientsOfRemovedLinesAreKeptUpToALimit(t *testing.T) {
	path := filepath.Join(t.TempDir(), "recipients.json")
	if err := os.WriteFile(path, []byte("damaged"), 0o600); err != nil {
		t.Fatal(err)
	}
	// Each step is a restart with another file.
	step := func(lines map[string]*line, want map[string]string) {
		t.Helper()
		r := &recipients{fallback: []string{"ops"}, log: slog.New(slog.DiscardHandler)}
		r.open(path)
		r.update(&table{lines: lines})
		for job, list := range want {
			if got := strings.Join(r.of(job), " "); got != list {
				t.Errorf("%s: %q, want %q", job, got, list)
			}
		}
	}
	with := func(variables ...string) *line { return &line{Entry: &convert.Entry{Variables: variables}} }
	step(map[string]*line{"a": with("MAILTO=ada, bob"), "b": with("MAILTO="), "c": with("MAILTO=eve")}, map[string]string{"c": "eve"})
	many := map[string]*line{"c": with()}
	for i := range maxRemovedLines - 2 {
		many[fmt.Sprint(i)] = with("MAILTO=many")
	}
	step(many, map[string]string{"a": "ada bob", "b": "", "c": "ops"})
	step(nil, map[string]string{"a": "ops", "b": "", "0": "many"})
}
