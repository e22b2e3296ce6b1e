//go:build unix

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestOnlyListedFilesMayBreakARuleOfStyle(t *testing.T) {
	tests := []struct{ name, listed, breaking, wantProblem string }{
		{name: "old files", listed: "# A comment.\na.go\nb.go\n", breaking: "b.go\na.go\n"},
		{name: "a new file", listed: "a.go\n", breaking: "a.go\nnew.go\n", wantProblem: "new.go is too wide"},
		{name: "an empty list", breaking: "new.go\n", wantProblem: "new.go is too wide"},
		{name: "a corrected file", listed: "a.go\nb.go\n", breaking: "a.go\n", wantProblem: "remove b.go"},
		{name: "a longer list", listed: "a.go\nb.go\nc.go\n", breaking: "a.go\nb.go\nc.go\n", wantProblem: "may only shrink"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			list := filepath.Join(t.TempDir(), "list")
			err := os.WriteFile(list, []byte(test.listed), 0o600)
			if err != nil {
				t.Fatal(err)
			}
			check := exec.Command("../../.ci/allow-old-files", list, "2", "is too wide")
			check.Stdin = strings.NewReader(test.breaking)
			output, err := check.CombinedOutput()
			if (err != nil) != (test.wantProblem != "") || !strings.Contains(string(output), test.wantProblem) {
				t.Errorf("the check ended with %v and printed %q, want the problem %q", err, output, test.wantProblem)
			}
		})
	}
}
