package export

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

const (
	// refreshEvery is how soon a node learns of a backup that was recorded through another.
	refreshEvery = 30 * time.Second
	// maxAhead is how far a recovery point may be in the future, because the clocks of nodes differ.
	maxAhead = time.Minute
)

// backupRecord is the stored format of control.BackupRecord.
type backupRecord struct {
	TimeMS int64 `json:"time_ms"`
}

// History keeps the recovery point of the cluster's newest backup.
type History struct {
	Records control.RecordPlane
	// Now returns the time in milliseconds since 1970.
	Now func() int64

	lastMS atomic.Int64
}

// LastMS returns the recovery point as this node last read it, or 0 if there is none.
func (h *History) LastMS() int64 { return h.lastMS.Load() }

// Record stores a recovery point, unless a later one is stored.
func (h *History) Record(ctx context.Context, timeMS int64) error {
	if timeMS > h.Now()+maxAhead.Milliseconds() {
		return gateway.Refuse(result.InvalidArgument, "time", "is in the future")
	}
	value, err := json.Marshal(backupRecord{TimeMS: timeMS})
	if err != nil {
		return err
	}
	for {
		// After a successful write, the next read ends the loop.
		last, revision, err := h.read(ctx)
		if err != nil || last.TimeMS >= timeMS {
			return err
		}
		_, err = h.Records.PutRecord(ctx, control.Record{Key: control.BackupRecord, Value: value, Revision: revision})
		if err != nil && !errors.Is(err, control.ErrRecordChanged) {
			return apiError(err)
		}
	}
}

func (h *History) read(ctx context.Context) (last backupRecord, revision int64, err error) {
	stored, err := h.Records.GetRecord(ctx, control.BackupRecord)
	if err != nil || stored.Revision == 0 {
		return last, 0, apiError(err)
	}
	if err := json.Unmarshal(stored.Value, &last); err != nil {
		return last, 0, fmt.Errorf("decode the record of the last backup: %w", err)
	}
	h.lastMS.Store(last.TimeMS)
	return last, stored.Revision, nil
}

// Run keeps LastMS up to date until ctx ends.
func (h *History) Run(ctx context.Context) error {
	for {
		_, _, _ = h.read(ctx) // an outage of the control plane has its own alarm
		if loop.Sleep(ctx, refreshEvery) != nil {
			return nil
		}
	}
}
