package rpc

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect/v2"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// A purge that may have done something is logged, and its error has no hint, which would say that nothing was done.
func TestAPurgeThatFailsTellsWhetherItBegan(t *testing.T) {
	noLeader, lost, busy := &shard.Unavailable{Reason: "no leader"}, &shard.Unavailable{Reason: "lost", Ambiguous: true}, &shard.Overloaded{Reason: "busy"}
	for name, c := range map[string]struct {
		byFilter bool
		fail     [2]error // of the two shards
		code     connect.Code
		began    bool
	}{
		"ids, no leaders":         {false, [2]error{noLeader, noLeader}, connect.CodeUnavailable, false},
		"ids, one leader":         {false, [2]error{nil, noLeader}, connect.CodeUnavailable, true},
		"ids, one overloaded":     {false, [2]error{busy, nil}, connect.CodeUnavailable, true},
		"ids, first answer lost":  {false, [2]error{lost, noLeader}, connect.CodeUnavailable, true},
		"ids, second answer lost": {false, [2]error{noLeader, lost}, connect.CodeUnavailable, true},
		"filter, no leaders":      {true, [2]error{noLeader, noLeader}, connect.CodeUnavailable, false},
		"filter, answer lost":     {true, [2]error{nil, lost}, connect.CodeUnavailable, true},
		"filter, caller left":     {true, [2]error{nil, context.Canceled}, connect.CodeCanceled, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t, 2)
			var log bytes.Buffer
			s.executionHandlers.Log = slog.New(slog.NewTextHandler(&log, nil))
			req := &carillonv1.PurgeDeadLettersRequest{RequestedBy: "ann"}
			for i, at := 0, map[uint32]bool{}; len(at) < 2; i++ {
				job := fmt.Sprint("job-", i)
				lease := s.claimOne(&carillonv1.JobSpec{Id: job})
				must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
				req.ExecutionIds = append(req.ExecutionIds, lease.ExecutionId)
				at[s.b.ShardOf(limits.DefaultName, job)] = true
			}
			if c.byFilter {
				req.ExecutionIds, req.Filter = nil, &carillonv1.DeadLetterFilter{}
			}
			s.b.fail = func(shard uint32, _ *storagev1.Command) error { return c.fail[shard-1] }
			_, err := s.PurgeDeadLetters(t.Context(), req)
			wantCode(t, err, c.code)
			if hint := apierror.Item(err).RetryAfter; (hint == nil) != c.began {
				t.Errorf("%v has the hint %v", err, hint)
			}
			if strings.Contains(log.String(), `msg="dead letters purged" by=ann`) != c.began {
				t.Errorf("the log says %q", log.String())
			}
		})
	}
}

// An answer says that the task goes on, which is not known of one that had not begun everywhere.
func TestAWaitThatEndsBeforeTheStartIsNoProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := propose.AwaitTask(t.Context(), func(ctx context.Context) (backend.TaskProgress, error) {
			<-ctx.Done()
			return backend.TaskProgress{}, ctx.Err()
		})
		if wantCode(t, err, connect.CodeUnavailable); apierror.Item(err).RetryAfter != nil {
			t.Errorf("%v has a hint", err)
		}
	})
}
