package backend

import (
	"cmp"
	"context"
	"time"
)

// Splitter splits shards online. A cluster runs one split at a time, which continues whatever happens to its caller.
type Splitter interface {
	// StartSplit checks that a shard can be split, records the plan and returns without waiting. A refusal changes nothing. It is
	// safe to repeat: for a shard that is being split or has been split, it returns that split.
	StartSplit(ctx context.Context, req SplitRequest) (Split, error)
	// CancelSplit requests the end of a shard's split and returns without waiting. It is refused from SplitSealing on, and is safe to
	// repeat. Cancelling a failed split acknowledges it, which ends its alarm.
	CancelSplit(ctx context.Context, shard uint32) (Split, error)
	// SplitStatus returns the running split, or else the last one. Its Phase is empty if there is none.
	SplitStatus(ctx context.Context) (Split, error)
	// Last is SplitStatus from this node's cache. It does not block, and may be out of date.
	Last() Split

	// AutoSplit returns the state of automatic splits.
	AutoSplit(ctx context.Context) (AutoSplit, error)
	// UpdateAutoSplit changes their settings. It does not affect a running split.
	UpdateAutoSplit(ctx context.Context, patch AutoSplitPatch) (AutoSplit, error)
	// LastAutoSplit is AutoSplit from this node's cache. It does not block, and returns nil before the first read.
	LastAutoSplit() *AutoSplit
}

// SplitRequest selects the shard to split.
type SplitRequest struct {
	Shard uint32
	// DryRun makes the checks and returns the plan, but changes nothing. It reports LoosenedQueues instead of refusing them.
	DryRun bool
	// LoosenKeyLimits is the operator's consent to Split.LoosenedQueues. Without it, the refusal has the field LoosenKeyLimitsField.
	LoosenKeyLimits bool
}

// LoosenKeyLimitsField is the field of the refusal that SplitRequest.LoosenKeyLimits overrides.
const LoosenKeyLimitsField = "loosen_key_limits"

// SplitPhase is how far a split has come. The control plane stores these values.
type SplitPhase string

const (
	// SplitPlanned is the result of a dry run.
	SplitPlanned   SplitPhase = "planned"
	SplitCopying   SplitPhase = "copying"
	SplitVerifying SplitPhase = "verifying"
	SplitSealing   SplitPhase = "sealing"
	// SplitRetiring means that the children serve, and the parent is kept for replicas that have not started them yet.
	SplitRetiring   SplitPhase = "retiring"
	SplitCancelling SplitPhase = "cancelling"
	// The remaining phases are final. An operator ended a cancelled split, and the cluster a failed one. The parent serves after both.
	SplitDone      SplitPhase = "done"
	SplitCancelled SplitPhase = "cancelled"
	SplitFailed    SplitPhase = "failed"
)

// Running reports whether a split in this phase has started and not ended.
func (p SplitPhase) Running() bool {
	return p == SplitCopying || p == SplitVerifying || p == SplitSealing || p == SplitRetiring || p == SplitCancelling
}

// Split describes one split. The heir gets the parent's slots from FirstSlot to Pivot-1, and the other child those from Pivot to LastSlot.
type Split struct {
	Parent, Heir, Other        uint32
	FirstSlot, Pivot, LastSlot int
	// MapVersion is the version of the map that has the children.
	MapVersion uint64
	Phase      SplitPhase
	// Message says what the split is waiting for, or why it was cancelled or has failed.
	Message string
	// CopiedPercent estimates the progress of the slowest replica.
	CopiedPercent int
	// Replicas counts the parent's replicas, and Verified those whose copies have passed the verification.
	Replicas, Verified int
	// Bytes estimates the disk space that the copy takes on each replica.
	Bytes uint64
	// StartedMS and EndedMS are 0 if unknown or not reached.
	StartedMS, EndedMS int64
	// LoosenedQueues lists the queues with limits per fairness key, which each child will apply separately. Only StartSplit sets it.
	LoosenedQueues []string
}

// AutoSplit is the state of automatic splits.
type AutoSplit struct {
	AutoSplitSettings
	// Waiting says why a due split has not started, if there is one. Blocked is true if it needs an operator.
	Waiting string `json:"waiting,omitempty"`
	Blocked bool   `json:"blocked,omitempty"`
}

// AutoSplitSettings are an operator's choices about automatic splits. The control plane and backups store them as JSON.
type AutoSplitSettings struct {
	Enabled bool `json:"enabled"`
	// A shard is split if it has more than MaxJobs pending jobs, or its jobs take more than MaxBytes on disk.
	MaxJobs  uint64 `json:"max_jobs"`
	MaxBytes uint64 `json:"max_bytes"`
	// LoosenKeyLimits is SplitRequest.LoosenKeyLimits for every automatic split.
	LoosenKeyLimits bool `json:"loosen_key_limits,omitempty"`
	// NewNodeDelayMS is 0 unless an operator has chosen the NewNodeDelay.
	NewNodeDelayMS int64 `json:"new_node_delay_ms,omitempty"`
}

// NewNodeDelay returns how long the splits for an added node are announced before they start.
func (s AutoSplitSettings) NewNodeDelay() time.Duration {
	return cmp.Or(time.Duration(s.NewNodeDelayMS)*time.Millisecond, time.Hour)
}

// AutoSplitPatch changes the AutoSplitSettings whose fields are not nil.
type AutoSplitPatch struct {
	Enabled, LoosenKeyLimits *bool
	MaxJobs, MaxBytes        *uint64
	NewNodeDelayMS           *int64
}
