package node

import (
	"context"
	"log/slog"

	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/membership"
)

// DataDir is a node's data directory, locked against other processes.
type DataDir = datadir.Dir

// Ident is the identity of a store. It exists only on the store's disk, so a wiped disk is a new store.
type Ident = datadir.Ident

// OpenDataDir locks the directory at path, creates it if necessary, and durably counts one more start of its store. It refuses a
// directory that is in use, was written by a newer version, or has lost its identity.
func OpenDataDir(path, name string) (*DataDir, error) { return datadir.Open(path, name) }

var (
	// ErrDataDirInUse means that another process is running on the data directory.
	ErrDataDirInUse = datadir.ErrDataDirInUse
	// ErrNewerFormat means that a newer version wrote the data directory.
	ErrNewerFormat = datadir.ErrNewerFormat
	// ErrShardsLost means that the store once had shards, but its database is now empty.
	ErrShardsLost = datadir.ErrShardsLost
	// ErrIdentLost means that the data directory holds data, but its ident file is missing or damaged.
	ErrIdentLost = datadir.ErrIdentLost
	// ErrRescueBegun means that a rescue of the data directory was interrupted and must be finished.
	ErrRescueBegun = datadir.ErrRescueBegun
	// ErrStorageFailed is wrapped by the error of Run when the disk has too little space. `carillon serve` then exits with code 70.
	ErrStorageFailed = datadir.ErrStorageFailed
	// ErrNoRescue means that a data directory cannot be turned into a cluster of one node, or already is one.
	ErrNoRescue = admin.ErrNoRescue
)

// Peer is a node as --peers names it.
type Peer = membership.Peer

// ParsePeers parses "n1=host:port,n2=host:port,...". Names and addresses must be unique.
func ParsePeers(text string) ([]Peer, error) { return membership.ParsePeers(text) }

// Rescue turns one surviving disk into a cluster of one node, after the disks of a majority are permanently lost. It holds the data
// directory from OpenRescue until Close.
type Rescue = admin.Rescue

// RescueFindings describes what a rescue found in the data directory.
type RescueFindings = admin.RescueFindings

// RescueShard describes one shard on the surviving disk.
type RescueShard = admin.RescueShard

// RescueStore describes a store that the rescue gives up.
type RescueStore = admin.RescueStore

// OpenRescue locks a data directory and inspects it. A directory that cannot be rescued is reported in Rescue.Found, not as an
// error. If storage fails later, the rescue panics.
func OpenRescue(ctx context.Context, dataDir string, logger *slog.Logger) (*Rescue, error) {
	return OpenRescueWithExit(ctx, dataDir, logger, nil)
}

// OpenRescueWithExit is OpenRescue with a function that ends the process when storage fails, as Config.Exit does.
func OpenRescueWithExit(ctx context.Context, dataDir string, logger *slog.Logger, exit func(code int)) (*Rescue, error) {
	return admin.OpenRescue(ctx, dataDir, logger, exit)
}
