package node

import (
	"context"
	"log/slog"
	"os"

	"github.com/carillon-scheduler/carillon/internal/base/nodeerr"
	"github.com/carillon-scheduler/carillon/internal/control"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/membership"
)

// This file has the released API whose implementation is in internal packages.

// DataDir is a node's data directory, locked against other processes.
type DataDir struct{ dir *datadir.Dir }

// Ident is the identity of a store. It exists only on the store's disk, so a wiped disk is a new store.
type Ident = datadir.Ident

// OpenDataDir locks the directory at path, creates it if necessary, and durably counts one more start of its store. It refuses a
// directory that is in use, was written by a newer version, or has lost its identity.
func OpenDataDir(path, name string) (*DataDir, error) {
	dir, err := datadir.Open(path, name)
	if err != nil {
		return nil, err
	}
	return &DataDir{dir}, nil
}

// Ident returns the identity of the directory's store.
func (d *DataDir) Ident() Ident { return d.dir.Ident() }

// Adopt makes the store a member of a cluster. It fails if the store already has shards of another cluster.
func (d *DataDir) Adopt(clusterID string) error { return d.dir.Adopt(clusterID) }

// MarkFormed records durably that the store's shards have been created.
func (d *DataDir) MarkFormed() error { return d.dir.MarkFormed() }

// EtcdDir returns the directory of the control plane's database.
func (d *DataDir) EtcdDir() string { return d.dir.EtcdDir() }

// PebbleDir returns the directory of the shards' database.
func (d *DataDir) PebbleDir() string { return d.dir.PebbleDir() }

// TLSDir returns the directory in which earlier releases kept the node's certificate. A start removes it.
func (d *DataDir) TLSDir() string { return d.dir.TLSDir() }

// TLSFiles returns the paths of the files in TLSDir.
func (d *DataDir) TLSFiles() control.TLSFiles { return d.dir.TLSFiles() }

// String returns the directory's path.
func (d *DataDir) String() string { return d.dir.String() }

// Close unlocks the directory.
func (d *DataDir) Close() error { return d.dir.Close() }

var (
	// ErrDataDirInUse means that another process is running on the data directory.
	ErrDataDirInUse = nodeerr.ErrDataDirInUse
	// ErrNewerFormat means that a newer version wrote the data directory.
	ErrNewerFormat = datadir.ErrNewerFormat
	// ErrShardsLost means that the store once had shards, but its database is now empty.
	ErrShardsLost = datadir.ErrShardsLost
	// ErrIdentLost means that the data directory holds data, but its ident file is missing or damaged.
	ErrIdentLost = datadir.ErrIdentLost
	// ErrRescueBegun means that a rescue of the data directory was interrupted and must be finished.
	ErrRescueBegun = datadir.ErrRescueBegun
	// ErrStorageFailed is wrapped by the error of Run when the disk has too little space. `carillon serve` then exits with code 70.
	ErrStorageFailed = nodeerr.ErrStorageFailed
	// ErrNoRescue means that a data directory cannot be turned into a cluster of one node, or already is one.
	ErrNoRescue = nodeerr.ErrNoRescue
)

// Peer is a node as --peers names it.
type Peer = membership.Peer

// ParsePeers parses "n1=host:port,n2=host:port,...". Names and addresses must be unique.
func ParsePeers(text string) ([]Peer, error) { return membership.ParsePeers(text) }

// Rescue turns one surviving disk into a cluster of one node, after the disks of a majority are permanently lost. It holds the data
// directory from OpenRescue until Close.
type Rescue struct {
	Found  RescueFindings
	rescue *admin.Rescue
}

// RescueFindings describes what a rescue found in the data directory.
type RescueFindings = admin.RescueFindings

// RescueShard describes one shard on the surviving disk.
type RescueShard = admin.RescueShard

// RescueStore describes a store that the rescue gives up.
type RescueStore = admin.RescueStore

// Possible returns an error that wraps ErrNoRescue if Run would refuse.
func (r *Rescue) Possible(acceptLost bool) error { return r.rescue.Possible(acceptLost) }

// Run performs the rescue. With acceptLost, shards that have no voter on this disk start again empty. If it is interrupted, no node
// starts on the directory until it has been run again.
func (r *Rescue) Run(ctx context.Context, acceptLost bool) error {
	return r.rescue.Run(ctx, acceptLost)
}

// Close unlocks the data directory.
func (r *Rescue) Close() error { return r.rescue.Close() }

// OpenRescue locks a data directory and inspects it. A directory that cannot be rescued is reported in Rescue.Found, not as an
// error. If storage fails later, the process exits with code 70.
func OpenRescue(ctx context.Context, dataDir string, logger *slog.Logger) (*Rescue, error) {
	return OpenRescueWithExit(ctx, dataDir, logger, os.Exit)
}

// OpenRescueWithExit is OpenRescue with a function that ends the process when storage fails, as Config.Exit does.
func OpenRescueWithExit(ctx context.Context, dataDir string, logger *slog.Logger, exit func(code int)) (*Rescue, error) {
	return OpenRescueWithOptions(ctx, dataDir, RescueOptions{Logger: logger, Exit: exit})
}

// RescueOptions configure OpenRescueWithOptions.
type RescueOptions struct {
	// Logger is required.
	Logger *slog.Logger
	// Exit ends the process when storage fails, as Config.Exit does. If it is nil, the rescue panics instead.
	Exit func(code int)
	// EncryptionKeyFile is required if the data directory is encrypted; see Security.EncryptionKeyFile.
	EncryptionKeyFile string
}

// OpenRescueWithOptions is OpenRescue with options. It can open an encrypted data directory.
func OpenRescueWithOptions(ctx context.Context, dataDir string, options RescueOptions) (*Rescue, error) {
	rescue, err := admin.OpenRescue(ctx, dataDir, options.EncryptionKeyFile, options.Logger, options.Exit)
	if err != nil {
		return nil, err
	}
	return &Rescue{Found: rescue.Found, rescue: rescue}, nil
}
