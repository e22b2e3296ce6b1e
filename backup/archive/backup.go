package archive

import (
	"context"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// This file describes the contents of a backup, apart from where and how it is stored.

// Description says what a backup holds.
type Description struct {
	// ID is unique for each backup.
	ID string `json:"id"`
	// ClusterID and ServerVersion are those of the cluster that was backed up.
	ClusterID     string `json:"clusterId"`
	ServerVersion string `json:"serverVersion"`
	// Time is the recovery point: everything that was acknowledged before it is in the backup.
	Time time.Time `json:"time"`
	// Slots has the shard of each slot.
	Slots []uint32 `json:"slots"`
	// Shards is ordered by id.
	Shards []Shard `json:"shards"`
	// Encrypted is whether the backup's files are encrypted. A Source sets it, because each format stores that in its own way.
	Encrypted bool `json:"-"`
}

// Shard describes the snapshot of one shard.
type Shard struct {
	ID uint32 `json:"id"`
	// Index is that of the last log entry in the snapshot. Time is when the snapshot was taken, and Level is its state machine level.
	Index uint64    `json:"index"`
	Time  time.Time `json:"time"`
	Level uint32    `json:"level"`
	Rows  uint64    `json:"rows"`
	Jobs  uint64    `json:"jobs"`
}

// Source reads a complete backup. Its methods can be called repeatedly and concurrently. They stop at the first error of fn. A
// checksum is compared only at the end of its file, so the caller must discard what it has read if they return an error.
type Source interface {
	Description() Description
	// ReadShard calls fn for each replicated row of a shard in key order, except for events. Keys are relative to the shard. The
	// slices are valid only until fn returns.
	ReadShard(ctx context.Context, shard uint32, fn func(key, value []byte) error) error
	// ReadControl calls fn for each record of the control plane.
	ReadControl(ctx context.Context, fn func(*carillonv1.ControlRecord) error) error
}
