package node

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

// Opening a named pipe without a reader blocks, as opening a file on a frozen file system does.
func TestANodeWhoseDiskStallsTurnsUnreadyAndStillServes(t *testing.T) {
	testtier.Slow(t)
	configs := splitConfigs(t, 3)
	pipe := filepath.Join(configs[0].DataDir, "PROBE")
	noError(t, syscall.Mkfifo(pipe, 0o600))
	for _, cfg := range configs {
		launchNode(t, cfg).StopEarly()
	}
	t.Cleanup(func() {
		if reader, err := os.OpenFile(pipe, os.O_RDWR, 0); err == nil {
			os.Remove(pipe)
			reader.Close()
		}
	})
	stalled, healthy := &running{t: t, addr: configs[0].Listen}, &running{t: t, addr: configs[1].Listen}
	await := func(n *running, method, path string, body any, wantCode int, wantText string) {
		t.Helper()
		awaitNoError(t, func() error {
			if code, res := n.call(method, path, body); code != wantCode || !strings.Contains(fmt.Sprint(res), wantText) {
				return fmt.Errorf("%s returns %d %v, want %d and %q", path, code, res, wantCode, wantText)
			}
			return nil
		})
	}
	await(stalled, "GET", "/readyz", nil, http.StatusServiceUnavailable, "disk stalls")
	await(stalled, "GET", "/readyz?shards=any", nil, http.StatusServiceUnavailable, "disk stalls")
	await(stalled, "POST", "/grpc.health.v1.Health/Check", map[string]any{}, http.StatusOK, "NOT_SERVING")
	await(healthy, "GET", "/readyz", nil, http.StatusOK, "")
	await(healthy, "GET", "/v1/cluster", nil, http.StatusOK, "the disk of "+configs[0].DataDir)
	await(stalled, "GET", "/v1/jobs", nil, http.StatusOK, "")
	if stalled.metric("carillon_disk_stalled_seconds_total") == 0 {
		t.Error("the stall is not counted")
	}
}
