package control

import (
	"context"
	"errors"
	"fmt"
	"strconv"
)

// RaiseSettingsFloor makes every setting that is created later start at a version above floor. Errors: ErrUnavailable.
func RaiseSettingsFloor(ctx context.Context, p RecordPlane, floor uint64) error {
	for range CASAttempts {
		stored, revision, err := ReadSettingsFloor(ctx, p)
		if err != nil || stored >= floor {
			return err
		}
		_, err = p.PutRecord(ctx, Record{Key: SettingsFloorRecord, Value: strconv.AppendUint(nil, floor, 10), Revision: revision})
		if !errors.Is(err, ErrRecordChanged) {
			return err
		}
	}
	return Unavailable(ErrContention)
}

// ReadSettingsFloor returns the value and the revision of SettingsFloorRecord, or zeros if it does not exist.
func ReadSettingsFloor(ctx context.Context, p RecordReader) (floor uint64, revision int64, _ error) {
	r, err := p.GetRecord(ctx, SettingsFloorRecord)
	if err != nil {
		return 0, 0, err
	}
	floor, err = decodeSettingsFloor(r)
	return floor, r.Revision, err
}

func decodeSettingsFloor(r Record) (uint64, error) {
	if r.Revision == 0 {
		return 0, nil
	}
	floor, err := strconv.ParseUint(string(r.Value), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("decode the record %q: %w", r.Key, err)
	}
	return floor, nil
}
