package cluster

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// This file implements RestoreService. It only begins a release; each shard's leader carries it out.

const (
	// releaseWait is how long ReleaseQuarantine waits for the release to finish, and releasePoll how often it checks.
	releaseWait = 2 * time.Second
	releasePoll = 50 * time.Millisecond
	// releaseBeginTimeout limits the commands that begin a release.
	releaseBeginTimeout = 10 * time.Second
)

// Restores has a method for each call. It is safe for concurrent use.
type Restores struct {
	Shards propose.Client
	Clock  backend.Clock
	Log    *slog.Logger
	// AwaitedNodes returns a sentence that names the nodes whose restored shards the cluster still lacks, or "".
	AwaitedNodes func(context.Context) string
}

// quarantine reads the state of all shards. It does not wait for shards that no node has brought yet.
func (s *Restores) quarantine(ctx context.Context) (*carillonv1.Quarantine, error) {
	if problem := s.AwaitedNodes(ctx); problem != "" {
		return nil, connect.NewError(connect.CodeFailedPrecondition, problem)
	}
	return reads.Quarantine(ctx, s.Shards)
}

func (s *Restores) GetQuarantine(ctx context.Context, req *carillonv1.GetQuarantineRequest) (*carillonv1.GetQuarantineResponse, error) {
	q, err := s.quarantine(ctx)
	if err != nil {
		return nil, err
	}
	untilMS, err := s.releaseTime(req.Until, q)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.GetQuarantineResponse{Quarantine: q}
	if q.State != carillonv1.QuarantineState_QUARANTINE_STATE_QUARANTINED {
		return res, nil
	}
	preview, err := reads.PreviewRelease(ctx, s.Shards, untilMS)
	if err != nil {
		return nil, err
	}
	q.Until, res.Total, res.UnfinishedTasks = convert.Time(untilMS), dueWorkOf("", &preview.Total), preview.Tasks
	res.QueuesIncomplete, res.JobsIncomplete, res.Suspended = preview.QueuesIncomplete, preview.JobsIncomplete, preview.Suspended
	for _, name := range slices.Sorted(maps.Keys(preview.Queues)) {
		res.Queues = append(res.Queues, dueWorkOf(name, preview.Queues[name]))
	}
	return res, nil
}

func dueWorkOf(queue string, w *quarantine.DueWork) *carillonv1.DueWork {
	return &carillonv1.DueWork{
		Queue: queue, Ready: w.Ready, Held: w.Held, Leased: w.Leased, Retrying: w.Retrying,
		OneShotJobs: w.OneShotJobs, RecurringJobs: w.RecurringJobs,
	}
}

// releaseTime validates the time of a request, or returns its default.
func (s *Restores) releaseTime(until *timestamppb.Timestamp, q *carillonv1.Quarantine) (untilMS int64, err error) {
	var v validate.Violations
	nowMS := s.Clock.NowMS()
	untilMS = v.Instant("until", until, nowMS)
	switch {
	case until == nil && q.Until != nil:
		return q.Until.AsTime().UnixMilli(), nil
	case until == nil:
		return nowMS, nil
	case untilMS == 0, q.Until != nil && untilMS == q.Until.AsTime().UnixMilli():
	case untilMS > nowMS:
		v.Add("until", "is %s, which is in the future; give the time at which the old cluster stopped", timeText(until))
	case untilMS < min(q.BackupTime.AsTime().UnixMilli(), nowMS):
		v.Add("until", "is %s, but the old cluster was still running when it was backed up at %s", timeText(until), timeText(q.BackupTime))
	}
	return untilMS, v.Err()
}

func timeText(t *timestamppb.Timestamp) string { return t.AsTime().Format(time.RFC3339Nano) }

func (s *Restores) ReleaseQuarantine(
	ctx context.Context, req *carillonv1.ReleaseQuarantineRequest,
) (*carillonv1.ReleaseQuarantineResponse, error) {
	var v validate.Violations
	if !req.OldClusterStopped {
		v.Add("old_cluster_stopped", "must be true; stop every node of the old cluster first, or jobs will fire in both")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	q, err := s.quarantine(ctx)
	if err != nil {
		return nil, err
	}
	untilMS, err := s.releaseTime(req.Until, q)
	if err != nil {
		return nil, err
	}
	mode := cmp.Or(req.Mode, carillonv1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS)
	if err := checkRelease(q, mode, untilMS); err != nil {
		return nil, err
	}
	if q.WaitingShards > 0 {
		if err := s.begin(ctx, storagev1.ReleaseMode(mode), untilMS); err != nil {
			return nil, err
		}
		s.Log.Info("release from quarantine began", "mode", mode.String(), "until", timeText(convert.Time(untilMS)))
	}
	q, err = s.awaitRelease(ctx)
	if err != nil {
		return nil, shard.PartlyDone(err)
	}
	return &carillonv1.ReleaseQuarantineResponse{Quarantine: q}, nil
}

// checkRelease rejects a release that the shards would refuse. Unlike them it can name the mode and time to use instead, and it
// proposes nothing to a cluster whose nodes may not know the command.
func checkRelease(q *carillonv1.Quarantine, mode carillonv1.ReleaseMode, untilMS int64) error {
	switch {
	case q.State == carillonv1.QuarantineState_QUARANTINE_STATE_NONE:
		return connect.NewError(connect.CodeFailedPrecondition,
			"the cluster was not restored from a backup, so it is not in quarantine")
	case q.Until != nil && (q.Mode != mode || q.Until.AsTime().UnixMilli() != untilMS):
		return connect.Errorf(connect.CodeFailedPrecondition,
			"the release has already begun as %s until %s, and its mode and time cannot be changed",
			strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(q.Mode.String(), "RELEASE_MODE_")), "_", "-"), timeText(q.Until))
	}
	return nil
}

// begin records the release in every shard, even if the caller disconnects. The first shard goes ahead of the others, so that it
// decides between concurrent requests that differ.
func (s *Restores) begin(ctx context.Context, mode storagev1.ReleaseMode, untilMS int64) error {
	release := func(ctx context.Context, id uint32) (result.Result, error) {
		cmd := call.NewCommand(ctx)
		cmd.ReleaseQuarantine = &storagev1.ReleaseQuarantine{Mode: mode, UntilMs: untilMS}
		return s.Shards.Propose(ctx, id, cmd)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseBeginTimeout)
	defer cancel()
	begun := false
	_, err := shard.WithMap(s.Shards, func(m *shard.Map) (result.Result, error) { // a shard that is already released may split
		ids := m.Shards()
		res, err := release(ctx, ids[0])
		if err != nil {
			return res, err
		}
		begun = true
		_, errs := shard.GatherPartial(ctx, ids[1:], len(ids), release)
		return res, cmp.Or(errs...)
	})
	if !begun || errors.As(err, new(*shard.Refused)) {
		return err
	}
	return shard.PartlyDone(err)
}

// awaitRelease returns the state when the release has finished, or after releaseWait.
func (s *Restores) awaitRelease(ctx context.Context) (*carillonv1.Quarantine, error) {
	for began := time.Now(); ; {
		q, err := reads.Quarantine(ctx, s.Shards)
		if err != nil || q.QuarantinedShards == 0 || time.Since(began) >= releaseWait {
			return q, err
		}
		select {
		case <-ctx.Done():
			return q, nil
		case <-time.After(releasePoll):
		}
	}
}
