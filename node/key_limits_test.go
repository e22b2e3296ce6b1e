package node

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
)

func TestTheWarningOfPerKeyLimitsFollowsTheSettings(t *testing.T) {
	dir := t.TempDir()
	a := runEventNode(t, dir, nil)
	warns := func() bool {
		_, _, header := a.send("POST /v1/jobs", `{"queue":"q","fairnessKey":"k"}`)
		return strings.Contains(fmt.Sprint(header), "untagged_job")
	}
	for _, limit := range []string{`{"name":"q","keyConcurrency":1}`, `{"name":"q","keyStartRate":{"starts":1}}`} {
		a.ok("POST /v1/queues", limit, nil)
		if !warns() {
			t.Errorf("no warning with %s", limit)
		}
		if a.ok("DELETE /v1/queues/q", "", nil); warns() {
			t.Error("a warning without a limit")
		}
	}
	a.ok("POST /v1/queues", `{"name":"q","keyConcurrency":1}`, nil)
	a.stop()
	a = runEventNode(t, dir, nil)
	testwait.Within(time.Minute).Until(t, "the warning returns after a restart", warns)
}
