package integration

import (
	"os/exec"
	"strings"
	"testing"
)

// Every call goes to a follower, so its result has to travel back from the leader.
func TestJobFeaturesKeepTheirResultsAcrossALeaderChange(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "1")
	leader, follower := f.leaderOf(f.nodes[0], 1), f.nodes[0]
	if follower == leader {
		follower = f.nodes[1]
	}
	cli := func(line string) string {
		t.Helper()
		args := append(strings.Fields(line), "--addr", follower.addr, "--tenant", "default", "-o", "json", "--timeout", "1m")
		out, err := exec.Command(binary(t), args...).Output() // without the warnings, which may differ
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		return string(out)
	}
	calls := [][2]string{
		{"jobs create --queue q --unique-key u --idempotency-key 1", "CREATE_OUTCOME_CREATED"},
		{"jobs create --queue q --unique-key u --idempotency-key 2", "CREATE_OUTCOME_EXISTS"},
		{"jobs create --queue q --debounce-key d --in 1h --idempotency-key 3", "CREATE_OUTCOME_CREATED"},
		{"jobs create --queue q --debounce-key d --in 2h --idempotency-key 4", "CREATE_OUTCOME_REPLACED"},
		{"jobs delete --queue q --request-id 5", `"doneCount": "2"`},
	}
	first := make([]string, len(calls))
	for i, c := range calls {
		if first[i] = cli(c[0]); !strings.Contains(first[i], c[1]) {
			t.Errorf("%s: want %s in %s", c[0], c[1], first[i])
		}
	}
	leader.kill()
	for i, c := range calls {
		if again := cli(c[0]); again != first[i] {
			t.Errorf("%s returned\n%s\nand then\n%s", c[0], first[i], again)
		}
	}
	if jobs := cli("jobs list"); strings.Contains(jobs, `"id"`) {
		t.Errorf("a retry created a job: %s", jobs)
	}
}
