package split

import (
	"cmp"
	"encoding/json"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// This file has the changes to the record of automatic splits.

const (
	// minJobs and minBytes are the lowest thresholds. They catch a forgotten unit, whose splits could not be undone.
	minJobs  = 1000
	minBytes = 1 << 20
	// blockedAfter is how long a due split waits before it needs an operator. Restarts and moves of replicas end sooner.
	blockedAfter = 10 * time.Minute
	// reportEvery limits the writes of a message whose numbers keep changing.
	reportEvery = time.Minute
)

// Configure returns the record after an operator's change, or a *shard.Refused. last is the running or last split.
func Configure(r control.AutoSplitRecord, patch backend.AutoSplitPatch, last control.SplitRecord) (control.AutoSplitRecord, error) {
	next := r
	next.AutoSplitSettings = backend.AutoSplitSettings{
		Enabled: *cmp.Or(patch.Enabled, &r.Enabled), LoosenKeyLimits: *cmp.Or(patch.LoosenKeyLimits, &r.LoosenKeyLimits),
		MaxJobs: *cmp.Or(patch.MaxJobs, &r.MaxJobs), MaxBytes: *cmp.Or(patch.MaxBytes, &r.MaxBytes),
		NewNodeDelayMS: *cmp.Or(patch.NewNodeDelayMS, &r.NewNodeDelayMS),
	}
	if !next.Enabled {
		next.AnnouncedNodes, next.AnnouncedMS = "", 0
	}
	if patch.Enabled != nil && next.Enabled && !last.IsRunning() {
		next.ResumedAfter = last.Heir
	}
	if next != r {
		next = WithWaiting(next, Due{}, 0) // the controller decides again
	}
	return next, validate(next.AutoSplitSettings)
}

func validate(s backend.AutoSplitSettings) error {
	switch {
	case s.MaxJobs < minJobs:
		return refuse(result.InvalidArgument, "max_jobs", "must be at least %d, got %d", minJobs, s.MaxJobs)
	case s.MaxBytes < minBytes:
		return refuse(result.InvalidArgument, "max_bytes", "must be at least %d (1 MiB), got %d", minBytes, s.MaxBytes)
	}
	return nil
}

// DecodeSettings returns a new record with the settings that a backup or a store has kept as JSON.
func DecodeSettings(encoded []byte) (r control.AutoSplitRecord, err error) {
	if err := json.Unmarshal(encoded, &r.AutoSplitSettings); err != nil {
		return r, fmt.Errorf("decode the settings of automatic splits: %w", err)
	}
	return r, validate(r.AutoSplitSettings)
}

// WithWaiting returns the record that reports what due is waiting for. It returns r if nothing needs to be written.
func WithWaiting(r control.AutoSplitRecord, due Due, nowMS int64) control.AutoSplitRecord {
	if due.Obstacle == "" || due.IsAnnouncement {
		r.Waiting, r.Blocked, r.WaitingSinceMS, r.ReportedMS = due.Obstacle, false, 0, 0
		return r
	}
	r.WaitingSinceMS = cmp.Or(r.WaitingSinceMS, nowMS)
	waiting := fmt.Sprintf("shard %d is due for a split because %s, but %s", due.Shard, due.Reason, due.Obstacle)
	blocked := due.NeedsConsent || nowMS-r.WaitingSinceMS >= blockedAfter.Milliseconds()
	if blocked != r.Blocked || waiting != r.Waiting && nowMS-r.ReportedMS >= reportEvery.Milliseconds() {
		r.Waiting, r.Blocked, r.ReportedMS = waiting, blocked, nowMS
	}
	return r
}
