package node

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/node/backup/restore"
)

// MaxRestoredShards is the largest RestoreOptions.Shards. It equals the limit of Config.Shards.
const MaxRestoredShards = 1024

// RestoreOptions configure Restore.
type RestoreOptions struct {
	// DataDir must be missing, be empty, or hold an unfinished restore.
	DataDir string
	// Shards is the number of shards of the new cluster. The default is that of the backup. Setting it turns automatic splits off.
	Shards int
	// EncryptionKeyFile, if set, encrypts the new data directory; see Security.EncryptionKeyFile. It is not the backup's key.
	EncryptionKeyFile string
	// AllowUnencrypted restores a cluster that was encrypted at rest although EncryptionKeyFile is not set.
	AllowUnencrypted bool
	// Progress, if set, is called often, with how many of total steps are done.
	Progress func(done, total uint64)
	// Logger is required.
	Logger *slog.Logger
	// Exit ends the process when storage fails, as Config.Exit does. If it is nil, the restore panics instead.
	Exit func(code int)
}

// RestoreResult describes a restored data directory.
type RestoreResult = restore.Result

// Restore turns a backup into the data directory of a new cluster with one node, which other nodes can join. That cluster is in
// quarantine: it serves reads, but fires nothing until it is released.
//
// If Restore fails or is interrupted, no node starts on the directory, and Restore may be called for it again.
func Restore(ctx context.Context, source archive.Source, options RestoreOptions) (RestoreResult, error) {
	return runRestore(ctx, restore.Full(source), options)
}

// RestoreRequest names a time in a continuous archive.
type RestoreRequest = restore.Request

// RestorePoint is a time that a history of an archive can restore.
type RestorePoint = restore.Point

// ErrAmbiguousHistory means that a RestoreRequest must name a history.
var ErrAmbiguousHistory = restore.ErrAmbiguousHistory

// FindRestorePoint chooses the history and the time for a request. If dataDir has an unfinished restore of the same request, it keeps
// that one's choice.
func FindRestorePoint(ctx context.Context, request RestoreRequest, dataDir string) (*RestorePoint, error) {
	return restore.Find(ctx, request, dataDir)
}

// RestoreArchive is Restore for a point in a continuous archive. Unless options.Shards is set, the new cluster has the old one's
// shards and events. A repeated call continues where the previous one stopped.
func RestoreArchive(ctx context.Context, point *RestorePoint, options RestoreOptions) (RestoreResult, error) {
	return runRestore(ctx, point, options)
}

func runRestore(ctx context.Context, source restore.Source, options RestoreOptions) (RestoreResult, error) {
	if options.Shards < 0 || options.Shards > MaxRestoredShards {
		return RestoreResult{}, fmt.Errorf("shards: must be between 1 and %d, got %d", MaxRestoredShards, options.Shards)
	}
	if options.Progress == nil {
		options.Progress = func(_, _ uint64) {}
	}
	return restore.Run(ctx, source, restore.Options(options))
}
