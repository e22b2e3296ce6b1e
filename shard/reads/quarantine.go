package reads

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// releasePreviewRows is how many rows of each kind PreviewRelease reads, divided among the shards. releasePreviewQueues is how
	// many queues it reports.
	releasePreviewRows   = 500_000
	releasePreviewQueues = 1000
)

// PreviewRelease sums the work that a release from quarantine at untilMS would affect.
func PreviewRelease(ctx context.Context, s shard.Source, untilMS int64) (*quarantine.ReleasePreview, error) {
	return shard.WithMap(s, func(m *shard.Map) (*quarantine.ReleasePreview, error) {
		ids := m.Shards()
		preview := &quarantine.ReleasePreview{UntilMS: untilMS, MaxRows: releasePreviewRows / len(ids), MaxQueues: releasePreviewQueues}
		_, err := shard.Gather(ctx, ids, 1, shard.Reading(s, false, func(_ uint32, r rows.Reader) (struct{}, error) {
			preview.Add(r)
			return struct{}{}, nil
		}))
		return preview, err
	})
}

// Quarantine combines the quarantine states of all shards.
func Quarantine(ctx context.Context, s shard.Source) (*carillonv1.Quarantine, error) {
	metas, err := shard.WithMap(s, func(m *shard.Map) ([]*storagev1.Meta, error) {
		return shard.Gather(ctx, m.Shards(), shard.Concurrency, shard.Reading(s, false, readMeta))
	})
	if err != nil {
		return nil, err
	}
	q := &carillonv1.Quarantine{Shards: uint32(len(metas))}
	for _, meta := range metas {
		addShardQuarantine(q, meta)
	}
	switch {
	case q.RestoreTime == nil:
		q.State = carillonv1.QuarantineState_QUARANTINE_STATE_NONE
	case q.QuarantinedShards == 0:
		q.State = carillonv1.QuarantineState_QUARANTINE_STATE_RELEASED
	case q.Mode == carillonv1.ReleaseMode_RELEASE_MODE_UNSPECIFIED:
		q.State = carillonv1.QuarantineState_QUARANTINE_STATE_QUARANTINED
	default:
		q.State = carillonv1.QuarantineState_QUARANTINE_STATE_RELEASING
	}
	return q, nil
}

func addShardQuarantine(sum *carillonv1.Quarantine, meta *storagev1.Meta) {
	q := quarantine.Latest(meta)
	if q == nil {
		return
	}
	if sum.BackupTime == nil || q.BackupMs < sum.BackupTime.AsTime().UnixMilli() {
		sum.BackupTime, sum.RestoreTime = timeOf(q.BackupMs), timeOf(q.RestoredMs)
	}
	if meta.Quarantine != nil {
		sum.QuarantinedShards++
	}
	if q.Mode == storagev1.ReleaseMode_RELEASE_MODE_UNSPECIFIED {
		sum.WaitingShards++
		return
	}
	sum.Mode, sum.Until = carillonv1.ReleaseMode(q.Mode), timeOf(q.UntilMs)
	sum.Executions += q.Executions
	sum.RecurringJobs += q.RecurringJobs
	sum.Occurrences += q.Occurrences
	sum.StoppedTasks += q.StoppedTasks
}
