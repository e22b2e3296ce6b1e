package split

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/carillon-scheduler/carillon/control"
)

const (
	// holdFor is how long a hold lasts without being renewed.
	holdFor = time.Minute
	// renewAfter is the age below which a renewal writes nothing.
	renewAfter = 10 * time.Second
)

// Hold lets backups delay the seal of any split, because a backup must read all shards under one map. The cluster has one hold,
// which all backups share. It only saves work: a backup that meets a sealed shard anyway starts again. Clocks may therefore differ
// without harm. It is safe for concurrent use.
type Hold struct{ records control.RecordPlane }

// NewHold returns the hold that records store.
func NewHold(records control.RecordPlane) *Hold { return &Hold{records} }

// Renew takes the hold, or extends it, for about a minute.
func (h *Hold) Renew(ctx context.Context) error {
	r, left, err := h.read(ctx)
	if err != nil || left > holdFor-renewAfter {
		return err
	}
	r.Value = strconv.AppendInt(nil, time.Now().Add(holdFor).UnixMilli(), 10)
	return h.write(ctx, r)
}

// Release ends the hold. Another backup that is still running takes it again with its next renewal.
func (h *Hold) Release(ctx context.Context) error {
	r, _, err := h.read(ctx)
	if err != nil || r.Revision == 0 {
		return err
	}
	r.Value = nil
	return h.write(ctx, r)
}

// IsHeld reports whether a seal should wait.
func (h *Hold) IsHeld(ctx context.Context) (bool, error) {
	_, left, err := h.read(ctx)
	return left > 0, err
}

// read returns the record and its remaining time. An end far in the future came from a wrong clock, and does not count.
func (h *Hold) read(ctx context.Context) (r control.Record, left time.Duration, err error) {
	if r, err = h.records.GetRecord(ctx, control.SealHoldRecord); err != nil {
		return r, 0, fmt.Errorf("read the hold on splits: %w", err)
	}
	untilMS, err := strconv.ParseInt(string(r.Value), 10, 64)
	if left = time.Until(time.UnixMilli(untilMS)); err != nil || left > 2*holdFor {
		left = 0
	}
	return r, left, nil
}

// write stores the record, unless another backup has just done so.
func (h *Hold) write(ctx context.Context, r control.Record) error {
	if _, err := h.records.PutRecord(ctx, r); err != nil && !errors.Is(err, control.ErrRecordChanged) {
		return fmt.Errorf("change the hold on splits: %w", err)
	}
	return nil
}
