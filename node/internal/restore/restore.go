// Package restore turns a backup into the data directory of a new cluster with one node. The shards are in quarantine until an
// operator releases them; see package quarantine.
//
// A restore runs offline, on the caller's goroutine, and holds the directory's lock. Its memory grows with the settings, access
// records and bulk tasks, but not with the jobs. Package node calls it.
package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/backup"
	"github.com/carillon-scheduler/carillon/internal/lineage"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/audit"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/store"
)

// maxClockLag is how far this machine's clock may be behind the backup's time. Fencing numbers continue from the clock.
const maxClockLag = time.Minute

// Options configure a restore.
type Options struct {
	DataDir string
	// Shards is the number of shards of the new cluster. The default is that of the backup. Setting it turns automatic splits off.
	Shards int
	// EncryptionKeyFile, if set, encrypts the new data directory. It is not the backup's key.
	EncryptionKeyFile string
	// Progress is required. It is called often, with how many of total steps are done.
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
}

// Run restores source into options.DataDir. If it fails, no node starts on the directory, and Run may be called for it again.
func Run(ctx context.Context, source backup.Source, options Options) (_ Result, err error) {
	r := &restorer{Options: options, source: recordMetas(source), backup: source.Description(), hasFixedShards: options.Shards != 0}
	r.Shards = cmp.Or(r.Shards, len(r.backup.Shards))
	r.fatal = (&datadir.Terminator{Logger: r.Logger, Exit: r.Exit, Remedy: "restore to another disk"}).StorageFailed
	if now := time.Now(); r.backup.Time.Sub(now) > maxClockLag {
		return Result{}, fmt.Errorf("this machine's clock shows %s, but the backup was taken later, at %s; correct the clock",
			now.UTC().Format(time.RFC3339), r.backup.Time.UTC().Format(time.RFC3339))
	}
	keys, err := datadir.LoadKeyFile(r.EncryptionKeyFile)
	if err != nil {
		return Result{}, err
	}
	keys.WarnIfUnsafe(r.DataDir, r.Logger)
	if r.dir, err = datadir.BeginRestore(r.DataDir); err != nil {
		return Result{}, err
	}
	defer func() { err = errors.Join(err, r.dir.Close()) }()
	if err = errors.Join(r.write(ctx, keys), r.closeDatabases()); err == nil {
		err = r.dir.EndRestore()
	} else {
		err = errors.Join(err, r.dir.DiscardRestore())
	}
	if err != nil {
		return Result{}, fmt.Errorf("restore into %s: %w", r.dir, err)
	}
	return r.result, nil
}

// restorer is one call of Run.
type restorer struct {
	Options
	source metaRecorder
	backup backup.Description
	fatal  func(error)
	// hasFixedShards is true if the operator chose the number of shards.
	hasFixedShards bool

	dir    *datadir.Dir
	engine *store.Pebble
	etcd   *control.Server
	plane  *control.Etcd
	slots  *shard.Map
	result Result
}

// write fills the directory.
func (r *restorer) write(ctx context.Context, keys datadir.KeyFile) error {
	records, err := readControlRecords(ctx, r.source)
	if err != nil {
		return err
	}
	encryption, err := r.dir.Unlock(keys)
	if err != nil {
		return err
	}
	r.result = Result{
		ClusterID: r.dir.Ident().ClusterID, Shards: r.Shards, AuthMode: records.mode.String(), EventConsumers: len(records.consumers),
		Encrypted: encryption.Enabled(),
	}
	if err := datadir.CheckFreeSpace(r.DataDir); err != nil {
		return err
	}
	r.engine, err = store.OpenPebble(r.dir.PebbleDir(), store.Options{Logger: r.Logger, OnFatal: r.fatal, EncryptionKey: encryption.StoreKey()})
	if err != nil {
		return err
	}
	if err := r.createControlPlane(ctx); err != nil {
		return err
	}
	if err := r.restoreShards(ctx, records.settings); err != nil {
		return err
	}
	if err := r.restoreControlRecords(ctx, records); err != nil {
		return err
	}
	return r.writeIdentity()
}

// writeIdentity makes the directory that of a formed store. It comes last, because without these files even a release that does not
// know the mark of an unfinished restore refuses the directory.
func (r *restorer) writeIdentity() error {
	err := audit.LeaveRecord(r.dir.String(), access.Action{
		Caller: audit.OfflineCaller(), Category: access.CategoryRecovery, Name: "Restore", Target: "cluster",
		Detail: fmt.Sprintf("backup %s of cluster %s, taken at %s; %d shards restored as %d", r.backup.ID, r.backup.ClusterID,
			r.backup.Time.UTC().Format(time.RFC3339), len(r.backup.Shards), r.Shards),
	})
	if err != nil {
		return err
	}
	if err := r.dir.CountStart(); err != nil {
		return err
	}
	if err := datadir.RecordRun(r.dir, lineage.New(), r.engine); err != nil {
		return err
	}
	return r.dir.MarkFormed()
}

func (r *restorer) closeDatabases() error {
	if r.etcd != nil {
		r.etcd.Close()
	}
	if r.engine == nil {
		return nil
	}
	return r.engine.Close()
}
