package integration

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAnyNodeListsTheWorkersOfAllNodesAndNamesThoseThatAreDown(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "2")
	for i, s := range f.nodes {
		call(t, s.workers().Claim, &carillonv1.ClaimRequest{Worker: fmt.Sprint("w", i+1), Queues: []string{"mail"}})
	}
	out := f.nodes[0].cli("workers", "list")
	for i := 1; i <= 3; i++ {
		if !regexp.MustCompile(fmt.Sprintf(`(?m)^w%d +mail .* n%d +idle +0$`, i, i)).MatchString(out) {
			t.Errorf("the worker of node %d is missing:\n%s", i, out)
		}
	}
	f.nodes[2].kill()
	code, body := f.nodes[0].get("/v1/workers")
	if code != 200 || !strings.Contains(body, `"unreachableNodes":["n3"]`) || !strings.Contains(body, `"w2"`) {
		t.Errorf("with a node down: %d %s", code, body)
	}
}
