//go:build unix

package command

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/errorinfo"
)

func TestARunnerIsUnhealthyWhileItsProgramCannotStart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "program")
	install := func(content string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(content), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	install("#!/bin/sh\nexit 3\n")
	r, _ := shell(t, "", func(c *Config) { c.Args = []string{path} })
	expectAfter := func(runs int, e *client.Execution, want string) {
		t.Helper()
		for range runs {
			_, _ = r.Handle(t.Context(), e)
		}
		if err := r.Health(); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("the health is %v, want %q", err, want)
		}
	}
	expectAfter(maxFailedStarts, &client.Execution{}, "")
	expectAfter(maxFailedStarts, &client.Execution{Headers: map[string]string{"large": strings.Repeat("x", 4<<20)}}, "")
	install("\x00not a program")
	expectAfter(maxFailedStarts-1, &client.Execution{}, "")
	expectAfter(1, &client.Execution{}, "could not be started")
	install("#!/bin/sh\n")
	expectAfter(1, &client.Execution{}, "")
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	expectAfter(0, nil, "find program")
}

func TestTheTypeOfAFailureIsTheExitStatus(t *testing.T) {
	for script, want := range map[string]string{"echo why >&2; exit 3": "exit status 3", "kill -KILL $$": "signal: killed"} {
		_, err := run(t, script, &client.Execution{}, func(c *Config) { c.FatalCodes = []int{3} })
		if got, _ := errorinfo.Describe(err); got != want {
			t.Errorf("%s: the type is %q, want %q", script, got, want)
		}
	}
}
