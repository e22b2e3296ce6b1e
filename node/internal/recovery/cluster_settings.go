package recovery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/control"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These records remember what the nodes' flags protect. Their keys and JSON values are part of the stored format.
const (
	// archivingRecord says where the cluster is meant to archive. Unlike control.ArchiveRecord, it grants no right to continue an archive.
	archivingRecord = "archiving"
	// encryptionRecord is written at every start. Only the records of versions before 0.4.0 lack it.
	encryptionRecord = archive.EncryptionRecord
)

type archiving struct {
	Location string `json:"location"`
}

// ClusterSettings are the protections of a cluster.
type ClusterSettings struct {
	// AreKnown is false for records from before version 0.4.0.
	AreKnown bool
	// Regions has only the names and the epoch.
	Regions control.Regions
	// ArchiveTo is the location of the continuous backup, or "".
	ArchiveTo string
	// Encrypted is set once any node has had an encrypted data directory.
	Encrypted bool
}

// readClusterSetting returns a function that reads the first of the records that exists, under the name of keys[0].
func readClusterSetting(keys ...string) func(context.Context, Reader) (map[string][]byte, error) {
	return func(ctx context.Context, p Reader) (map[string][]byte, error) {
		if marker, err := p.GetRecord(ctx, encryptionRecord); err != nil || marker.Revision == 0 {
			return nil, err
		}
		for _, key := range keys {
			if r, err := p.GetRecord(ctx, key); err != nil || r.Revision != 0 {
				return map[string][]byte{keys[0]: r.Value}, err
			}
		}
		return nil, nil
	}
}

// update applies change to a record, or to the zero value if there is none, and stores the result unless it is already there.
func update[T comparable](ctx context.Context, p control.RecordPlane, key string, change func(*T)) error {
	for {
		before, revision, err := get[T](ctx, p, key)
		after := before
		if change(&after); err != nil || revision != 0 && after == before {
			return err
		}
		value, err := json.Marshal(after)
		if err == nil {
			_, err = p.PutRecord(ctx, control.Record{Key: key, Value: value, Revision: revision})
		}
		if !errors.Is(err, control.ErrRecordChanged) {
			return err
		}
	}
}

// get decodes a record. It returns zero values if there is none.
func get[T any](ctx context.Context, p control.RecordReader, key string) (value T, revision int64, _ error) {
	r, err := p.GetRecord(ctx, key)
	if err != nil || r.Revision == 0 {
		return value, 0, err
	}
	if err := json.Unmarshal(r.Value, &value); err != nil {
		return value, 0, fmt.Errorf("decode the record %q: %w", key, err)
	}
	return value, r.Revision, nil
}

// NoteEncryption records whether a node's data directory is encrypted.
func NoteEncryption(ctx context.Context, p control.RecordPlane, isEncrypted bool) error {
	return update(ctx, p, encryptionRecord, func(e *archive.ClusterEncryption) { e.AtRest = e.AtRest || isEncrypted })
}

func (c *Records) addEncryption(_ string, value []byte) error {
	var e archive.ClusterEncryption
	err := json.Unmarshal(value, &e)
	c.Cluster.AreKnown, c.Cluster.Encrypted = true, e.AtRest
	return err
}

func (r *restoration) writeEncryption(ctx context.Context) error {
	if !r.Records.Cluster.AreKnown {
		return nil
	}
	return NoteEncryption(ctx, r.plane, r.Records.Cluster.Encrypted)
}

// GetArchiving returns the location to which the cluster is meant to archive, or "".
func GetArchiving(ctx context.Context, p control.RecordReader) (string, error) {
	a, _, err := get[archiving](ctx, p, archivingRecord)
	return a.Location, err
}

// SetArchiving changes the result of GetArchiving.
func SetArchiving(ctx context.Context, p control.RecordPlane, location string) error {
	return update(ctx, p, archivingRecord, func(a *archiving) { a.Location = location })
}

// ArchivingOf is GetArchiving for a standby's copy, which also has the archive that was last written to.
func ArchivingOf(records []*carillonv1.ControlRecord, last control.ArchiveTarget) string {
	var c Records
	for _, r := range records {
		if r.Kind == clusterSetting {
			_ = c.add(r) // DecodeRecords reports damage
		}
	}
	return c.Cluster.archiving(last)
}

func (s ClusterSettings) archiving(last control.ArchiveTarget) string {
	if s.AreKnown {
		return s.ArchiveTo
	}
	return last.Location
}

func (c *Records) addArchiving(_ string, value []byte) error {
	var a archiving
	err := json.Unmarshal(value, &a)
	c.Cluster.ArchiveTo = a.Location
	return err
}

func (r *restoration) writeArchiving(ctx context.Context) error {
	if location := r.Records.Cluster.archiving(r.Archive); location != "" {
		return SetArchiving(ctx, r.plane, location)
	}
	return nil
}
