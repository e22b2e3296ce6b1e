package split

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/replica"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	// unreachableTimeout is how long a split waits for a node. It allows a restart, and ends well before the controller would
	// replace the node's replicas.
	unreachableTimeout = 2 * time.Minute
	// stallTimeout is how long a phase may make no progress.
	stallTimeout = 10 * time.Minute
	// verifyTimeout is how long a replica may lack a running or finished check before the Verify command is
	// repeated. A check is lost in a restart, and skipped by a snapshot.
	verifyTimeout = 10 * time.Second
	// maxBackupDelay is how long after a split's start backups can delay its seal. Overlapping backups would otherwise keep the
	// copy on disk and the placement frozen indefinitely. It is long because the seal makes a running backup start again.
	maxBackupDelay = 6 * time.Hour
	// standbyGrace is how long the voters keep a sealed parent for its standbys, which need snapshots if they miss the seal.
	standbyGrace = 3 * time.Second
	// maxVerifications limits the Verify commands that one coordinator commits for a split.
	maxVerifications = 20
)

// Observation is the input of a step.
type Observation struct {
	Cluster
	// LocalMap and LocalReplicas are those of the coordinator's own node.
	LocalMap      *shard.Map
	LocalReplicas []replica.Status
	// Held is true while a backup delays the seal.
	Held bool
}

// Action is the result of a step. At most one field is set.
type Action struct {
	// Record is to be passed to PutSplit. An error needs no handling, because the next step observes the outcome.
	Record *control.SplitRecord
	// Command is to be proposed to the parent. Its result, if there is one, must be passed to Coordinator.Applied.
	Command *storagev1.Command
}

// Coordinator decides the steps of the cluster's splits. The same calls always give the same actions. What it remembers only
// spares repetition, so a new controller starts with the zero value. It is not safe for concurrent use.
type Coordinator struct {
	// The other fields are about this split.
	split shard.Split
	// sealed, cancelled and refusal are what the parent's log has decided.
	sealed, cancelled bool
	refusal           string
	// lastSeenMS is when each store last responded.
	lastSeenMS map[string]int64
	// progress has had its value since progressMS.
	progress   progress
	progressMS int64
	// verification is the id of the last committed Verify command, and verifyMS is when it was proposed or last had all its checks.
	verification  string
	verifyMS      int64
	verifications int
}

// progress changes for as long as a split advances.
type progress struct {
	phase backend.SplitPhase
	rows  uint64
}

// VerificationID returns the id of the verification whose results the next reports must include, or "".
func (c *Coordinator) VerificationID() string { return c.verification }

// Step returns what to do next. Only steps for which NeedsStep holds can return anything.
func (c *Coordinator) Step(o *Observation) Action {
	next := o.Record
	if !next.IsRunning() {
		return adopt(o)
	}
	c.observe(o)
	var cmd *storagev1.Command
	switch {
	case next.Phase == backend.SplitRetiring:
		c.retire(o, &next)
	case c.sealed:
		next.Phase, next.Failed, next.Message = backend.SplitRetiring, false, ""
	case next.Phase == backend.SplitCancelling:
		cmd = c.cancel(o, &next)
	case c.refusal != "":
		fail(&next, "the shard refused: "+c.refusal)
	case next.Phase == backend.SplitSealing && !c.isStalled(o):
		// A majority can seal, and the children are then repaired. Without one, a cancellation could not commit either.
		cmd = &storagev1.Command{SealSplit: &storagev1.SealSplit{Split: Message(next.Split)}}
	case c.givesUp(o, &next):
	case next.Phase == backend.SplitCopying:
		cmd = awaitCopies(o, &next)
	default:
		cmd = c.verify(o, &next)
	}
	if next != o.Record {
		return Action{Record: &next}
	}
	return Action{Command: cmd}
}

// Applied takes note of the result of an action's command.
func (c *Coordinator) Applied(cmd *storagev1.Command, res result.Result) {
	switch refusal := res.Refusal; {
	case refusal == nil && cmd.Verify != nil:
		c.verification, c.verifications = cmd.Verify.Id, c.verifications+1
	case refusal == nil:
		c.sealed, c.cancelled = c.sealed || cmd.SealSplit != nil, cmd.CancelSplit != nil
	case refusal.Code == result.FailedPrecondition:
		// A shard that cannot cancel a split cannot have begun it.
		c.refusal, c.cancelled = refusal.Message, cmd.CancelSplit != nil
	}
}

// NeedsStep reports whether a coordinator has work, given the control plane's record and map and the local replicas.
func NeedsStep(r control.SplitRecord, m *shard.Map, local []replica.Status) bool {
	return r.IsRunning() || slices.ContainsFunc(local, func(s replica.Status) bool { return isForgotten(r, m, s) })
}

// isForgotten reports whether a replica has begun a split that is newer than the record, which means that the control plane of a
// single node has been rebuilt or rolled back.
func isForgotten(r control.SplitRecord, m *shard.Map, s replica.Status) bool {
	return s.Split.Heir > r.Heir && m.Has(s.Shard)
}

// adopt records a forgotten split in order to cancel it. If it turns out to be sealed, it is published instead.
func adopt(o *Observation) Action {
	for _, s := range o.LocalReplicas {
		if isForgotten(o.Record, o.Map, s) {
			placed, _ := o.Placement.Shard(s.Shard)
			r := &control.SplitRecord{Split: Of(s.Shard, s.Split), Gen: placed.Gen, Replicas: len(placed.Replicas), Revision: o.Record.Revision}
			fail(r, "the control plane lost its record")
			return Action{Record: r}
		}
	}
	return Action{}
}

func fail(r *control.SplitRecord, reason string) {
	r.Phase, r.Failed, r.Message = backend.SplitCancelling, true, reason
}

// observe updates what the coordinator remembers.
func (c *Coordinator) observe(o *Observation) {
	if c.split != o.Record.Split {
		*c = Coordinator{split: o.Record.Split, lastSeenMS: map[string]int64{}}
	}
	c.sealed = c.sealed || slices.Contains(o.LocalMap.Splits(), c.split)
	now := progress{phase: o.Record.Phase}
	for _, store := range o.Stores(c.split.Parent) {
		report := o.Reports[store]
		if _, known := c.lastSeenMS[store]; !known || report != nil {
			c.lastSeenMS[store] = o.NowMS
		}
		if report.GetHeir() == c.split.Heir {
			c.sealed = c.sealed || report.Sealed
			now.rows += report.CopiedRows + report.Verification.GetProgress()
		}
	}
	if now != c.progress {
		c.progress, c.progressMS = now, o.NowMS
	}
}

func (c *Coordinator) isStalled(o *Observation) bool {
	return o.NowMS-c.progressMS >= stallTimeout.Milliseconds()
}

// givesUp starts the cancellation if the split must not continue. Above all, its frozen placement must not keep the controller from
// replacing a replica.
func (c *Coordinator) givesUp(o *Observation, r *control.SplitRecord) bool {
	for _, uuid := range o.Stores(r.Parent) {
		switch store, report := o.store(uuid), o.Reports[uuid]; {
		case store.State == control.StoreDraining:
			r.Phase, r.Message = backend.SplitCancelling, fmt.Sprintf("node %s is being drained", store.Name)
		case store.State == control.StoreGone:
			fail(r, fmt.Sprintf("the replica on node %s is lost", store.Name))
		case o.NowMS-c.lastSeenMS[uuid] >= unreachableTimeout.Milliseconds():
			fail(r, fmt.Sprintf("node %s has been unreachable for %v", store.Name, unreachableTimeout))
		case report != nil && report.SpareBytes != nil && *report.SpareBytes == 0:
			fail(r, fmt.Sprintf("node %s has reached its disk reserve", store.Name))
		case copyOf(report, r) == clusterv1.CopyState_COPY_STATE_MISMATCH, c.verification != "" && len(report.GetVerification().GetViolations()) > 0:
			// A check's result can arrive while the replica's status still shows an earlier check that passed.
			fail(r, fmt.Sprintf("the copy on node %s failed verification", store.Name))
			if violations := report.Verification.GetViolations(); len(violations) > 0 {
				r.Message += ": " + violations[0].Detail
			}
		}
	}
	switch loosened := o.loosenedLimits(); {
	case r.Phase == backend.SplitCancelling:
	case loosened != "" && !r.LoosenKeyLimits:
		fail(r, loosened)
	case c.isStalled(o):
		fail(r, fmt.Sprintf("it made no progress in %s for %v", r.Phase, stallTimeout))
	}
	return r.Phase == backend.SplitCancelling
}

// copyOf returns the state of a replica's copy for the split r. A lagging replica may still report an earlier split's.
func copyOf(report *Report, r *control.SplitRecord) clusterv1.CopyState {
	if report.GetHeir() != r.Heir {
		return clusterv1.CopyState_COPY_STATE_UNSPECIFIED
	}
	return report.Copy
}

// awaitCopies begins the split, and moves on to the verification once every replica has a complete copy. Every node must also have
// the current map, from which it derives the next one at the seal.
func awaitCopies(o *Observation, r *control.SplitRecord) *storagev1.Command {
	begun := false
	r.CopiedPercent, r.Verified, r.Message = 100, 0, ""
	for _, store := range o.Stores(r.Parent) {
		report := o.Reports[store]
		begun = begun || report.GetHeir() == r.Heir
		switch {
		case report.GetMapVersion() != o.Map.Version():
			r.CopiedPercent, r.Message = min(r.CopiedPercent, o.Record.CopiedPercent), "waiting for node "+o.store(store).Name
		case copyOf(report, r) < clusterv1.CopyState_COPY_STATE_COMPLETE:
			percent := int(100 * report.CopyBytes / max(report.ShardBytes, 1))
			if o.Record.CopiedPercent < 100 { // compactions shrink a copy that is still growing
				percent = max(percent, o.Record.CopiedPercent)
			}
			r.CopiedPercent = min(r.CopiedPercent, percent, 99)
		}
	}
	if !begun {
		return &storagev1.Command{BeginSplit: &storagev1.BeginSplit{Split: Message(r.Split)}}
	}
	if r.CopiedPercent == 100 && r.Message == "" {
		r.Phase = backend.SplitVerifying
	}
	return nil
}

// verify has all replicas check their copies at one entry, and moves on to the seal if they agree.
func (c *Coordinator) verify(o *Observation, r *control.SplitRecord) *storagev1.Command {
	var digests []uint64
	missing := "" // why a replica has no check
	stores := o.Stores(r.Parent)
	for _, store := range stores {
		report := o.Reports[store]
		switch check, name := report.GetVerification(), o.store(store).Name; {
		case report == nil:
			r.Message = "waiting for node " + name
			return nil
		case copyOf(report, r) < clusterv1.CopyState_COPY_STATE_COMPLETE: // a snapshot has restarted its copy
			r.Phase, c.verification = backend.SplitCopying, ""
			return nil
		case check.GetState() == clusterv1.VerificationState_VERIFICATION_STATE_PENDING && check.Index != 0:
		case check.GetState() == clusterv1.VerificationState_VERIFICATION_STATE_DONE && report.Copy == clusterv1.CopyState_COPY_STATE_VERIFIED:
			digests = append(digests, check.Digest)
		default:
			missing = fmt.Sprintf("node %s did not verify its copy: %s", name, cmp.Or(check.GetReason(), "it has no result"))
		}
	}
	if missing == "" {
		c.verifyMS = o.NowMS
	}
	r.Verified, r.Message = len(digests), ""
	holdEnd := time.UnixMilli(r.StartedMS).UTC().Add(maxBackupDelay)
	switch repeat := c.verification == "" || o.NowMS-c.verifyMS >= verifyTimeout.Milliseconds(); {
	case repeat && c.verifications == maxVerifications:
		fail(r, cmp.Or(missing, "the copies could not be verified"))
	case repeat:
		c.verification, c.verifyMS = "", o.NowMS
		return &storagev1.Command{Verify: &storagev1.Verify{Id: fmt.Sprintf("%s%d-%d-%d", verificationPrefix, r.Heir, o.NowMS, c.verifications)}}
	case len(slices.Compact(digests)) > 1:
		fail(r, "the replicas' copies differ; run 'carillon cluster verify'")
	case r.Verified < len(stores):
	case o.Held && o.NowMS < holdEnd.UnixMilli():
		r.Message, c.progressMS = fmt.Sprintf("waiting for a backup to finish, until %s at the latest", holdEnd.Format(time.RFC3339)), o.NowMS
	default:
		r.Phase = backend.SplitSealing
	}
	return nil
}

// cancel ends the record only after the log has barred the split, so that no seal can follow a change of the placement.
func (c *Coordinator) cancel(o *Observation, r *control.SplitRecord) *storagev1.Command {
	if !c.cancelled {
		return &storagev1.Command{CancelSplit: &storagev1.CancelSplit{Split: Message(r.Split)}}
	}
	if r.Phase, r.EndedMS = backend.SplitCancelled, o.NowMS; r.Failed {
		r.Phase = backend.SplitFailed
	}
	return nil
}

// retire releases the parent once each child has elected a leader, which proves that a majority has the child on disk. Waiting for
// the remaining replicas only spares them two snapshots.
func (c *Coordinator) retire(o *Observation, r *control.SplitRecord) {
	for _, child := range []uint32{r.Heir, r.Other} {
		if _, published := o.Placement.Actual[child]; !published && o.Placement.Leaders[child] == "" {
			r.Message = fmt.Sprintf("waiting for shard %d to elect a leader", child)
			return
		}
	}
	for _, uuid := range o.Stores(r.Parent) {
		store, report := o.store(uuid), o.Reports[uuid]
		// Every member began the split before the seal. Any other replica of the parent was dropped earlier, and will never seal.
		isBehind := report.GetHasReplica() && report.Heir == r.Heir && report.Copy != clusterv1.CopyState_COPY_STATE_CHILDREN_STARTED
		if (isBehind || report == nil && store.Live) && !c.isStalled(o) {
			r.Message = fmt.Sprintf("waiting for node %s to start the new shards", store.Name)
			return
		}
	}
	if heir, _ := o.Placement.Shard(r.Heir); len(heir.Standbys) > 0 && o.NowMS-c.progressMS < standbyGrace.Milliseconds() {
		r.Message = "passing the seal on to the standbys"
		return
	}
	r.Phase, r.CopiedPercent, r.Message, r.EndedMS = backend.SplitDone, 100, "", o.NowMS
}
