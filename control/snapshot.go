package control

import (
	"context"
	"strings"
)

// Snapshot holds what a backup or a standby needs of the control plane, as of one revision. Its methods read it like a plane,
// and their results must not be modified.
type Snapshot struct {
	// Revision is that of the whole control plane.
	Revision int64
	Map      *Map
	Stores   []StoreRecord

	contents SnapshotContents
}

// SnapshotContents is the part of a Snapshot that its methods return.
type SnapshotContents struct {
	Settings  map[SettingKind][]Setting
	Access    AccessRecords
	Records   []Record
	AutoSplit AutoSplitRecord
}

// NewSnapshot returns the Snapshot of a control plane that was read at revision.
func NewSnapshot(revision int64, m *Map, stores []StoreRecord, contents SnapshotContents) *Snapshot {
	return &Snapshot{Revision: revision, Map: m, Stores: stores, contents: contents}
}

// ListSettings returns the settings of a kind, ordered by name.
func (s *Snapshot) ListSettings(_ context.Context, kind SettingKind) ([]Setting, error) {
	return s.contents.Settings[kind], nil
}

// ReadAccess returns the values of the access records.
func (s *Snapshot) ReadAccess(context.Context) (AccessRecords, error) { return s.contents.Access, nil }

// GetRecord returns a record. Its revision is 0 if it does not exist.
func (s *Snapshot) GetRecord(_ context.Context, key string) (Record, error) {
	for _, r := range s.contents.Records {
		if r.Key == key {
			return r, nil
		}
	}
	return Record{Key: key}, nil
}

// ListRecords returns the records whose keys have a prefix, ordered by key.
func (s *Snapshot) ListRecords(_ context.Context, prefix string) (records []Record, _ error) {
	for _, r := range s.contents.Records {
		if strings.HasPrefix(r.Key, prefix) {
			records = append(records, r)
		}
	}
	return records, nil
}

// GetAutoSplit returns the record of automatic splits.
func (s *Snapshot) GetAutoSplit(context.Context) (AutoSplitRecord, error) {
	return s.contents.AutoSplit, nil
}
