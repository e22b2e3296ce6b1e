package integration

import (
	"context"
	"strings"
	"sync"
	"testing"

	"connectrpc.com/connect"

	"github.com/carillon-scheduler/carillon/internal/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The callers go away just before the signal, so nothing but the scans themselves can hold the store open.
func TestAStopDuringLongScansExitsCleanly(t *testing.T) {
	parallel(t)
	s := startServer(t, "")
	s.createLater("job", 20_000)
	for round := range 2 {
		if round > 0 {
			s.start()
		}
		ctx, leave := context.WithCancel(t.Context())
		var scanning, callers sync.WaitGroup
		client := newHTTPClient()
		s.http = client
		for range testtier.Size(4, 16) {
			scanning.Add(1)
			callers.Go(func() {
				started := sync.OnceFunc(scanning.Done)
				for ctx.Err() == nil {
					_, _ = s.jobs().ListJobs(ctx, connect.NewRequest(&carillonv1.ListJobsRequest{Label: []string{"no=such"}}))
					started()
				}
			})
		}
		scanning.Wait()
		leave()
		callers.Wait()
		client.CloseIdleConnections()
		if code := s.stop(); code != 0 || strings.Contains(s.log.String(), "panic") {
			t.Fatalf("exit code %d\n%s", code, s.log)
		}
	}
}
