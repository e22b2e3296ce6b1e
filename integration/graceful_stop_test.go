package integration

import (
	"strings"
	"testing"
)

func TestANodeThatStopsGracefullyLogsNoWarning(t *testing.T) {
	f := startFleet(t, 3, "--shards", "4")
	s := f.leaderOf(f.nodes[0], f.nodes[0].status().Shards[0].Id)
	before := s.log.String()
	if code := s.stop(); code != 0 {
		t.Fatalf("exit code %d", code)
	}
	for line := range strings.Lines(s.log.String()) {
		if strings.Contains(line, "WARN") && !strings.Contains(before, line) {
			t.Errorf("the node has logged %s", line)
		}
	}
}
