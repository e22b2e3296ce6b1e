package backups

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/time/rate"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/objstore"
	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/paging"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// MaxBackupAttempts limits the attempts at one shard, and those at the whole backup if the shard map keeps changing.
const MaxBackupAttempts = 5

var (
	errSnapshotLost  = errors.New("its snapshot was lost")
	errLayoutChanged = errors.New("the cluster's identity or shard map changed during the backup")
)

// backupRun copies a cluster to a location. It reads one page at a time, which bounds both its memory and its load on the cluster.
type backupRun struct {
	client  *client.Client
	to      objstore.Location
	keys    archive.Keys
	limiter *rate.Limiter
	notices output.Notices

	progress   output.Progress
	bytesRead  uint64
	shardsRead int
	restarts   int
}

// create writes a complete backup, or removes what it has written.
func (r *backupRun) create(ctx context.Context) (archive.Manifest, error) {
	for attempt := 1; ; attempt++ {
		layout, err := r.client.GetBackupLayout(ctx, &carillonv1.GetBackupLayoutRequest{})
		if err != nil {
			return archive.Manifest{}, err
		}
		w, err := archive.Create(ctx, r.to, r.keys)
		if err != nil {
			return archive.Manifest{}, err
		}
		manifest, err := r.copyCluster(ctx, w, layout)
		if err == nil {
			return manifest, nil
		}
		if left := w.Discard(ctx); left != nil {
			r.notices.Warnf("%v", left)
		} else if errors.Is(err, errLayoutChanged) && attempt < MaxBackupAttempts {
			r.notices.Warnf("%v; starting again", err)
			continue
		}
		return archive.Manifest{}, exit.WithProgress(err, "no backup was made; %d of %d shards had been read", r.shardsRead, len(layout.Shards))
	}
}

func (r *backupRun) copyCluster(ctx context.Context, w *archive.Writer, layout *carillonv1.GetBackupLayoutResponse) (archive.Manifest, error) {
	r.progress, r.shardsRead = r.notices.Bar(int64(len(layout.Shards)), "backing up", progressbar.OptionShowCount()), 0
	defer r.progress.Clear()
	for _, shard := range layout.Shards {
		if err := r.copyShard(ctx, w, shard); err != nil {
			return archive.Manifest{}, fmt.Errorf("back up shard %d: %w", shard, err)
		}
		r.shardsRead++
		r.progress.Advance(1)
	}
	// The control records come last, so that no shard has a newer version of a setting than they do.
	err := w.WriteControl(ctx, func(add func(*carillonv1.ControlRecord) error) error { return exportControl(ctx, r.client, add) })
	if err != nil {
		return archive.Manifest{}, fmt.Errorf("back up the control records: %w", err)
	}
	after, err := r.client.GetBackupLayout(ctx, &carillonv1.GetBackupLayoutRequest{})
	if err != nil {
		return archive.Manifest{}, fmt.Errorf("check the shard map again: %w", err)
	}
	if after.ClusterId != layout.ClusterId || after.MapVersion != layout.MapVersion || !slices.Equal(after.Slots, layout.Slots) {
		return archive.Manifest{}, errLayoutChanged
	}
	return w.Finish(ctx, layout)
}

// copyShard writes a shard, and starts it again from a new snapshot if the node that held the previous one is lost.
func (r *backupRun) copyShard(ctx context.Context, w *archive.Writer, shard uint32) error {
	for attempt := 1; ; attempt++ {
		err := w.WriteShard(ctx, shard, func(rows io.Writer) (archive.Shard, error) { return r.exportShard(ctx, shard, rows) })
		if !errors.Is(err, errSnapshotLost) {
			return err
		}
		if attempt == MaxBackupAttempts {
			return fmt.Errorf("gave up after %d attempts: %w", attempt, err)
		}
		r.restarts++
		r.progress.Clear()
		r.notices.Warnf("reading shard %d again, because %v", shard, err)
	}
}

func (r *backupRun) exportShard(ctx context.Context, id uint32, rows io.Writer) (shard archive.Shard, err error) {
	started := false
	for page, err := range paging.Pages(ctx, r.client.ExportShard, &carillonv1.ExportShardRequest{Shard: id}) {
		if errors.Is(err, client.ErrFailedPrecondition) { // the shard has been split
			return shard, fmt.Errorf("%w (%v)", errLayoutChanged, err)
		}
		if err != nil {
			if started && ctx.Err() == nil && isSnapshotFailure(err) {
				// err is not wrapped, because aborted would give the exit code of a version conflict.
				err = fmt.Errorf("%w (%v)", errSnapshotLost, err)
			}
			return shard, err
		}
		if !started {
			started = true
			s := page.GetSnapshot()
			shard = archive.Shard{Index: s.GetIndex(), Time: s.GetTime().AsTime(), Level: s.GetLevel(), Jobs: s.GetJobs()}
		}
		shard.Rows += uint64(page.RowCount)
		if _, err := rows.Write(page.Rows); err != nil {
			return shard, err
		}
		if err := r.pace(ctx, len(page.Rows)); err != nil {
			return shard, err
		}
	}
	return shard, nil
}

// isSnapshotFailure reports whether a new snapshot, perhaps on another node, could succeed where reading a page has failed. A node
// that hangs causes a timeout instead of aborted.
func isSnapshotFailure(err error) bool {
	return errors.Is(err, client.ErrVersionConflict) || errors.Is(err, client.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded)
}

// pace counts bytes that were read, and waits until the rate limit allows more.
func (r *backupRun) pace(ctx context.Context, bytes int) error {
	r.bytesRead += uint64(bytes)
	r.progress.Describef("backing up, %s read", cell.Size(r.bytesRead))
	for ; bytes > 0; bytes -= r.limiter.Burst() {
		if err := r.limiter.WaitN(ctx, min(bytes, r.limiter.Burst())); err != nil {
			return err
		}
	}
	return nil
}

// exportControl calls add for each of the cluster's control records.
func exportControl(ctx context.Context, api *client.Client, add func(*carillonv1.ControlRecord) error) error {
	for page, err := range paging.Pages(ctx, api.ExportControlRecords, &carillonv1.ExportControlRecordsRequest{}) {
		if err != nil {
			return err
		}
		for _, record := range page.Records {
			if err := add(record); err != nil {
				return err
			}
		}
	}
	return nil
}
