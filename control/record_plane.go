package control

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
)

// ErrRecordChanged means that a record does not have the expected revision.
var ErrRecordChanged = errors.New("the record was changed concurrently")

// RecordPrefix precedes the key of a record in etcd, and in error messages.
const RecordPrefix = "/records/"

// The keys of records. They are part of the stored format.
const (
	// ConsumerRecords is the prefix of the event consumers, which is followed by their name.
	ConsumerRecords = "consumers/"
	// VerificationRecords is the prefix of the last verifications, which is followed by their shard.
	VerificationRecords = "verifications/"
	// BackupRecord describes the last backup.
	BackupRecord = "backup"
	// SealHoldRecord says until when a backup delays the seal of a split.
	SealHoldRecord = "seal-hold"
	// registryRecord is the Registry of a cluster that was restored onto several nodes.
	registryRecord = "registry"
	// SettingsFloorRecord is a version, in decimal, that every setting created from now on exceeds.
	SettingsFloorRecord = "settings-floor"
	// ArchiveRecord says which continuous archive the cluster writes to. Its value is an ArchiveTarget.
	ArchiveRecord = "archive"
)

// RecordPlane stores small records that are read on demand and changed one at a time. Their values are opaque to the control plane,
// and their callers limit their number. Etcd and MemoryPlane implement it, and it is safe for concurrent use.
type RecordPlane interface {
	// GetRecord reads a record. Its revision is 0 if it does not exist. Errors: ErrUnavailable.
	GetRecord(ctx context.Context, key string) (Record, error)
	// ListRecords reads the records whose keys have a prefix, ordered by key. Errors: ErrUnavailable.
	ListRecords(ctx context.Context, prefix string) ([]Record, error)
	// PutRecord stores r.Value if r.Revision is still the record's revision, and returns the new one. A nil value deletes the record.
	// Errors: ErrRecordChanged, ErrUnavailable.
	PutRecord(ctx context.Context, r Record) (revision int64, err error)
}

// RecordReader reads the records of a RecordPlane or of a Snapshot.
type RecordReader interface {
	GetRecord(ctx context.Context, key string) (Record, error)
}

// Record is one record of a RecordPlane.
type Record struct {
	Key   string
	Value []byte
	// Revision increases with every change, also across deletion.
	Revision int64
}

// EncodeJSON returns the stored form of a record.
func EncodeJSON(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		// Only the control plane's own records are encoded, and none of them can fail.
		panic(fmt.Sprintf("control: encode %T: %v", v, err))
	}
	return string(b)
}

// DecodeJSON decodes a stored record, and names its key in an error.
func DecodeJSON(key string, value []byte, into any) error {
	if err := json.Unmarshal(value, into); err != nil {
		return fmt.Errorf("decode %s: %w", key, err)
	}
	return nil
}
