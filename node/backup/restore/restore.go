// Package restore turns a full backup, or a point in a continuous archive, into the data directory of a new cluster, or of one of its
// nodes. The shards are in quarantine until an operator releases them. The package also checks and reads backups without restoring them.
//
// A restore runs offline and holds the directory's lock. Its source writes the shards: a full backup is partitioned again, and an
// archive's shards are replayed concurrently and amended in place. The control plane and the store's identity follow. Memory grows
// with the settings, access records and bulk tasks, but not with the jobs. The backup commands and package node call it.
//
// The package is not stable: any release may change it.
package restore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/audit"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/node/lineage"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// maxClockLag is how far this machine's clock may be behind the backup's time. Fencing numbers continue from the clock.
const maxClockLag = time.Minute

// Options configure a restore.
type Options struct {
	// DataDir must be missing, be empty, or hold an unfinished restore.
	DataDir string
	// Shards is the number of shards of the new cluster. The default is that of the backup. Setting it turns automatic splits off.
	Shards int
	// EncryptionKeyFile, if set, encrypts the new data directory. It is not the backup's key.
	EncryptionKeyFile string
	// AllowUnencrypted restores a cluster that was encrypted at rest although EncryptionKeyFile is not set.
	AllowUnencrypted bool
	// Progress, if set, is called often, but not concurrently, with how many of total steps are done.
	Progress func(done, total uint64)
	// Logger is required.
	Logger *slog.Logger
	// Exit ends the process if storage fails. If it is nil, the restore panics instead.
	Exit func(code int)
}

// Result describes a restored data directory.
type Result struct {
	// ClusterID is that of the new cluster.
	ClusterID string `json:"clusterId"`
	Shards    int    `json:"shards"`
	Jobs      uint64 `json:"jobs"`
	// AuthMode is the authentication mode that the cluster starts in.
	AuthMode       string `json:"authMode"`
	EventConsumers int    `json:"eventConsumers"`
	Encrypted      bool   `json:"encrypted"`
	// Violations counts the inconsistencies among the restored rows, which the old cluster had too.
	Violations uint64 `json:"violations"`
	// ExpiredConsumers counts the event consumers that had unread events, and must be reset.
	ExpiredConsumers int `json:"expiredConsumers"`
	// AutoSplit is whether the new cluster splits its shards automatically.
	AutoSplit bool `json:"autoSplit"`
	// ControlTime is the time of an archive's control records, and zero for a full backup.
	ControlTime time.Time `json:"controlTime,omitzero"`
	// HomeRegion and StandbyRegion are those of the old cluster, if it had any. They take effect when the node starts with peers.
	HomeRegion    string `json:"homeRegion,omitempty"`
	StandbyRegion string `json:"standbyRegion,omitempty"`
	// ArchiveTo is the location of the old cluster's continuous backup, if it had one.
	ArchiveTo string `json:"archiveTo,omitempty"`
}

// Source is what a restore reads: a Point, or the result of Full or Part.
type Source interface {
	Description() archive.Description
	ReadControl(ctx context.Context, fn func(*carillonv1.ControlRecord) error) error

	// begin locks the data directory, and keeps what it can use of an unfinished restore.
	begin(r *restorer) (*datadir.Dir, error)
	// writeShards opens r.engine and fills it with quarantined shards, each a raft group with this store as its only voter. It also sets
	// r.slots, r.carry and the counts of r.result.
	writeShards(ctx context.Context, r *restorer) error
	// complete writes the rest of the directory, after the shards and their map.
	complete(ctx context.Context, r *restorer) error
	// abandon leaves the directory of a failed restore.
	abandon(dir *datadir.Dir) error
	// archiveTarget names the archive in which the new cluster may continue, if there is one.
	archiveTarget() control.ArchiveTarget
}

// MaxShards limits Options.Shards.
const MaxShards = 1024

// Run restores source into options.DataDir. If it fails, no node starts on the directory, and Run may be called for it again.
func Run(ctx context.Context, source Source, options Options) (_ Result, err error) {
	if options.Shards < 0 || options.Shards > MaxShards {
		return Result{}, fmt.Errorf("shards: must be between 1 and %d, got %d", MaxShards, options.Shards)
	}
	if options.Progress == nil {
		options.Progress = func(_, _ uint64) {}
	}
	r := &restorer{Options: options, source: source, backup: source.Description()}
	r.fatal = (&datadir.Terminator{Logger: r.Logger, Exit: r.Exit, Remedy: "restore to another disk"}).StorageFailed
	if now := time.Now(); r.backup.Time.Sub(now) > maxClockLag {
		return Result{}, fmt.Errorf("this machine's clock shows %s, but the backup was taken later, at %s; correct the clock",
			now.UTC().Format(time.RFC3339), r.backup.Time.UTC().Format(time.RFC3339))
	}
	keys, err := datadir.LoadKeyFile(r.EncryptionKeyFile)
	if err != nil {
		return Result{}, err
	}
	if err := keys.CheckLocation(r.DataDir, r.Logger); err != nil {
		return Result{}, err
	}
	// Warnings and refusals precede the first write. Damage is reported once the directory is marked, so that no node starts on it.
	unreadable := r.readRecords(ctx)
	if unreadable == nil {
		if err := r.keepProtections(); err != nil {
			return Result{}, err
		}
	}
	if r.dir, err = source.begin(r); err != nil {
		return Result{}, err
	}
	defer func() { err = errors.Join(err, r.dir.Close()) }()
	if err = unreadable; err == nil {
		err = errors.Join(r.write(ctx, keys), r.closeDatabases())
	}
	if err == nil {
		err = r.dir.EndRestore()
	} else {
		err = errors.Join(err, source.abandon(r.dir))
	}
	if err != nil {
		return Result{}, fmt.Errorf("restore into %s: %w", r.dir, err)
	}
	return r.result, nil
}

// restorer is one call of Run.
type restorer struct {
	Options
	source Source
	backup archive.Description
	fatal  func(error)

	dir        *datadir.Dir
	encryption datadir.Encryption
	records    *recovery.Records
	engine     *store.Pebble
	plane      *recovery.Plane
	slots      *shard.Map
	carry      recovery.Carry
	result     Result
}

// write fills the directory.
func (r *restorer) write(ctx context.Context, keys datadir.KeyFile) (err error) {
	if r.encryption, err = r.dir.Unlock(keys); err != nil {
		return err
	}
	r.result = Result{
		ClusterID: r.dir.Ident().ClusterID, AuthMode: r.records.Mode.String(), EventConsumers: len(r.records.Consumers),
		Encrypted: r.encryption.Enabled(), ArchiveTo: r.records.Cluster.ArchiveTo,
		HomeRegion: r.records.Cluster.Regions.Home, StandbyRegion: r.records.Cluster.Regions.Standby,
	}
	if err := datadir.CheckFreeSpace(r.DataDir); err != nil {
		return err
	}
	if err := r.source.writeShards(ctx, r); err != nil {
		return err
	}
	r.result.Shards = len(r.slots.Shards())
	if err := hosted.SaveMap(r.engine, r.slots); err != nil {
		return err
	}
	return r.source.complete(ctx, r)
}

// completeCluster completes a directory that has all the shards.
func (r *restorer) completeCluster(ctx context.Context) error {
	if err := r.writeControlPlane(ctx); err != nil {
		return err
	}
	if err := r.writeIdentity(fmt.Sprintf("%d shards restored as %d", len(r.backup.Shards), r.result.Shards)); err != nil {
		return err
	}
	return r.dir.MarkFormed()
}

func (r *restorer) openStore(dir string) (*store.Pebble, error) {
	return store.OpenPebble(dir, store.Options{Logger: r.Logger, OnFatal: r.fatal, EncryptionKey: r.encryption.StoreKey()})
}

// writeIdentity makes the directory that of a store. It comes last, because without these files even a release that does not
// know the mark of an unfinished restore refuses the directory.
func (r *restorer) writeIdentity(outcome string) error {
	err := audit.LeaveRecord(r.dir.String(), access.Action{
		Caller: audit.OfflineCaller(), Category: access.CategoryRecovery, Name: "Restore", Target: "cluster",
		Detail: fmt.Sprintf("backup %s of cluster %s, taken at %s; %s", r.backup.ID, r.backup.ClusterID,
			r.backup.Time.UTC().Format(time.RFC3339), outcome),
	})
	if err != nil {
		return err
	}
	if err := r.dir.CountStart(); err != nil {
		return err
	}
	return datadir.RecordRun(r.dir, lineage.New(), r.engine)
}

func (r *restorer) closeDatabases() error {
	if r.plane != nil {
		r.plane.Close()
	}
	if r.engine == nil {
		return nil
	}
	return r.engine.Close()
}
