package control

import "context"

// ArchiveTarget is the value of ArchiveRecord.
type ArchiveTarget struct {
	// Archive is the id of the archive that the cluster writes to, or that it was restored from.
	Archive string `json:"archive"`
	// History is the id of the cluster's history in that archive. It is empty after a restore or a rescue, until the controller
	// has begun a new one.
	History string `json:"history,omitempty"`
	// Location is where the controller began that history, or where the restore found the archive. It
	// distinguishes an unmounted volume from a new location.
	Location string `json:"location,omitempty"`
	// Revision is the record's revision, or 0 if the cluster has none.
	Revision int64 `json:"-"`
}

// GetArchiveTarget reads ArchiveRecord. It returns the zero value if there is none. Errors: ErrUnavailable.
func GetArchiveTarget(ctx context.Context, p RecordReader) (ArchiveTarget, error) {
	record, err := p.GetRecord(ctx, ArchiveRecord)
	if err != nil || record.Revision == 0 {
		return ArchiveTarget{}, err
	}
	target := ArchiveTarget{Revision: record.Revision}
	if err := DecodeJSON(RecordPrefix+ArchiveRecord, record.Value, &target); err != nil {
		return ArchiveTarget{}, err
	}
	return target, nil
}

// PutArchiveTarget stores t if t.Revision is still the record's revision. Errors: ErrRecordChanged, ErrUnavailable.
func PutArchiveTarget(ctx context.Context, p RecordPlane, t ArchiveTarget) error {
	_, err := p.PutRecord(ctx, Record{Key: ArchiveRecord, Value: []byte(EncodeJSON(t)), Revision: t.Revision})
	return err
}
