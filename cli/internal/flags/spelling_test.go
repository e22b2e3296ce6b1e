package flags

import (
	"strings"
	"testing"
)

func TestNearWordsAreAskedFor(t *testing.T) {
	known := []string{"--queue", "--every", "--at", "list", "jobs", "executions"}
	for typed, want := range map[string]string{
		"--qeue": "--queue", "--queues": "--queue", "job": "jobs", "lst": "list", "ls": "list", "xy": "", "--zz": "", "--at2": "--at",
		"anything": "", "exec": "executions", "ex": "",
	} {
		if got := DidYouMean(typed, known); got != "" && want == "" || !strings.Contains(got, want) {
			t.Errorf("%q is answered %q, want %q", typed, got, want)
		}
	}
}
