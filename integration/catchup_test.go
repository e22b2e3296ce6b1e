package integration

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const catchUpPayloadBytes = 256 << 10

// createPatiently creates a job that is due in an hour, and retries while the cluster is unavailable.
func (s *server) createPatiently(id string, payload []byte) {
	s.t.Helper()
	req := &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: id, Schedule: in(time.Hour), Payload: payload}}
	await(s.t, "create "+id, func() bool {
		_, err := try(s.jobs().CreateJob, req)
		return err == nil
	})
}

// rewriter keeps replacing the payloads of a few jobs, which grows the log but not the shard.
type rewriter struct {
	// written counts the acknowledged bytes.
	written atomic.Int64
	cancel  context.CancelFunc
	group   errgroup.Group
}

// startRewriter writes burstBytes as fast as it can, and then continues slowly.
func startRewriter(s *server, burstBytes int64) *rewriter {
	ctx, cancel := context.WithCancel(s.t.Context())
	w := &rewriter{cancel: cancel}
	for job := range testtier.Size(2, 16) {
		w.group.Go(func() error {
			for i := 0; ; i++ {
				patch := &carillonv1.JobPatch{Payload: bytes.Repeat([]byte{byte(i)}, catchUpPayloadBytes)}
				_, err := insist(ctx, unaryOf(s.jobs().UpdateJob, &carillonv1.UpdateJobRequest{Id: fmt.Sprint("big-", job), Job: patch}))
				if ctx.Err() != nil {
					return nil
				}
				if err != nil {
					return err
				}
				if w.written.Add(catchUpPayloadBytes) > burstBytes {
					pauseCtx(ctx, time.Second)
				}
			}
		})
	}
	return w
}

func (w *rewriter) stop() error {
	w.cancel()
	return w.group.Wait()
}

// The leader must protect the log that is written while a snapshot is in transit. At full size the snapshot takes 20 seconds, and
// the leader writes more than the 256 MiB that it otherwise keeps, so without protection the replica would need a second snapshot.
func TestAWipedReplicaCatchesUpWithOneSnapshotWhileWritesContinue(t *testing.T) {
	aloneAtFullSize(t)
	f := startFleet(t, 3, "--shards", "1", "--snapshot-rate-bytes", fmt.Sprint(2<<20))
	f.nodes[0].awaitStatus("three voters", whole)
	for i := range testtier.Size(16, 40) << 20 / catchUpPayloadBytes {
		f.nodes[0].createPatiently(fmt.Sprint("big-", i), make([]byte, catchUpPayloadBytes))
	}
	shard := f.nodes[0].status().GetShards()[0].GetId()
	survivors, victim := f.nodes[:2], f.nodes[2]
	total := func(metric string) float64 { return survivors[0].metric(metric) + survivors[1].metric(metric) }
	sentBefore := total("carillon_snapshot_bytes_sent_total")
	victim.kill()
	if err := os.RemoveAll(victim.dir); err != nil {
		t.Fatal(err)
	}
	victim.launch()
	victim.awaitReason("still catching up")
	await(t, "the snapshot is in transit", func() bool { return total("carillon_snapshot_bytes_sent_total") > sentBefore+2<<20 })

	w := startRewriter(f.leaderOf(survivors[0], shard), testtier.Size[int64](0, 300<<20))
	defer func() { _ = w.stop() }()
	var written, protected float64
	await(t, "the snapshot has arrived", func() bool {
		nowWritten, nowProtected := float64(w.written.Load()), total("carillon_catch_up_log_bytes")
		if victim.metric("carillon_snapshots_received_total") > 0 {
			return true
		}
		written, protected = nowWritten, nowProtected
		return false
	})
	t.Logf("during the transfer, %.0f MiB were written and %.0f MiB of log were protected", written/(1<<20), protected/(1<<20))
	if written == 0 || protected < written {
		t.Errorf("%.0f bytes were written during the transfer, and %.0f protected", written, protected)
	}
	survivors[0].awaitStatus("three voters again", func(c *carillonv1.GetClusterResponse) bool {
		return len(c.GetNodes()) == 3 && whole(c) && total("carillon_catch_up_log_bytes") == 0 &&
			!slices.ContainsFunc(c.GetAlarms(), func(a *carillonv1.Alarm) bool { return a.GetName() == "two-voters" })
	})
	if err := w.stop(); err != nil {
		t.Error(err)
	}
	received, abandoned := victim.metric("carillon_snapshots_received_total"), total("carillon_catch_ups_abandoned_total")
	if received != 1 || abandoned != 0 {
		t.Errorf("%v snapshots were received and %v catch-ups abandoned, want 1 and 0\n%s\n%s", received, abandoned, survivors[0].log, survivors[1].log)
	}
	if isLogLarge := testtier.Size(false, true); isLogLarge {
		// Replicas learn from new entries how much of the log all of them have, so the shard must not be idle.
		await(t, "the log is released", func() bool {
			survivors[0].createPatiently(fmt.Sprint("small-", time.Now().UnixNano()), nil)
			return total("carillon_raft_log_bytes") < 128<<20
		})
	}
	f.verify()
}
