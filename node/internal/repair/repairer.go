// Package repair plans and carries out the repair of shards that fail verification. Only the API calls it, at an operator's request:
// damage means a bug or a faulty disk, and a repair destroys the evidence.
//
// A verification decides which of three cases applies. A replica that differs from the other two is removed, and the controller
// creates it again. If the replicas agree, one of them is diagnosed, and Repair commands derive the wrong rows and counters again.
// What cannot be derived is reported.
//
// A repair keeps no state and takes no lock. Every step is conditional on what it was planned from, so repairs may be interrupted,
// repeated and run concurrently, also from different nodes. All methods are safe for concurrent use.
package repair

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	// maxPasses limits how often one call verifies a shard and acts on the result. The rebuild of a voter, that of a standby and
	// the repair of rows take one each.
	maxPasses = 4
	// maxRounds limits the diagnoses of one pass. Each repairs tens of thousands of rows.
	maxRounds = 64
	// maxSettleAttempts limits the verifications that may miss a rebuilt replica.
	maxSettleAttempts = 10
	// placementPoll is how often the progress of a rebuild is read.
	placementPoll = 200 * time.Millisecond
)

// Plane is the part of the control plane that a repair uses.
type Plane interface {
	Placement(ctx context.Context) (control.View, error)
	control.ReplicaDropper
}

// Repairer implements backend.Repairer. All fields are required.
type Repairer struct {
	Plane    Plane
	Verifier backend.Verifier
	Proposer shard.Proposer
	// Diagnose examines the replica of a shard on a store.
	Diagnose func(ctx context.Context, store string, shard uint32) (*storagev1.Diagnosis, error)
	Logger   *slog.Logger
}

// PlanRepair returns the plans of shards, or of all shards if none is named.
func (r *Repairer) PlanRepair(ctx context.Context, shards []uint32) ([]*carillonv1.ShardRepair, error) {
	found, err := r.examine(ctx, shards)
	if err != nil {
		return nil, err
	}
	plans := make([]*carillonv1.ShardRepair, len(found))
	for i, e := range found {
		plans[i] = e.plan()
	}
	return plans, nil
}

// ApplyRepair repairs a shard as far as possible, and returns what it did and what the last verification found. It calls record for
// each step that has taken effect, also if it then fails.
func (r *Repairer) ApplyRepair(
	ctx context.Context, shard uint32, discard [][]byte, record func(*carillonv1.RepairStep),
) (*carillonv1.ShardRepair, error) {
	run := &run{Repairer: r, shard: shard, discard: discard, record: record}
	for pass := 0; ; pass++ {
		found, err := run.examineSettled(ctx)
		if err != nil {
			return nil, err
		}
		again := false
		if pass < maxPasses {
			if again, err = run.act(ctx, found); err != nil {
				return nil, err
			}
		}
		if !again {
			return run.result(found), nil
		}
	}
}

// run is one call of ApplyRepair.
type run struct {
	*Repairer
	shard uint32
	// discard holds the rows that the operator wants removed, and that have not been yet.
	discard [][]byte
	record  func(*carillonv1.RepairStep)
	applied []*carillonv1.RepairStep
	// hasNewReplica is set once a rebuild has finished.
	hasNewReplica bool
}

// examineSettled examines the shard. After a rebuild it repeats that for a while, until the new replica takes part.
func (r *run) examineSettled(ctx context.Context) (*examination, error) {
	for attempt := 1; ; attempt++ {
		found, err := r.examine(ctx, []uint32{r.shard})
		if err != nil {
			return nil, err
		}
		if len(found) > 1 {
			return nil, &shard.Refused{Refusal: &result.Refusal{
				Code: result.NotFound, Field: "shard", Message: fmt.Sprintf("shard %d has been split; plan the repair again", r.shard),
			}}
		}
		if !found[0].isUnsettled || !r.hasNewReplica || attempt == maxSettleAttempts {
			return found[0], nil
		}
		if err := loop.Sleep(ctx, time.Duration(attempt)*placementPoll); err != nil {
			return nil, err
		}
	}
}

func (r *run) done(step *carillonv1.RepairStep) {
	r.Logger.Warn("an operator repaired a shard", "shard", r.shard, "step", step.Description, "rows", step.Rows, "warning", step.Warning)
	r.applied = append(r.applied, step)
	r.record(step)
}

func (r *run) result(e *examination) *carillonv1.ShardRepair {
	result := e.plan()
	result.Applied = r.applied
	for _, key := range r.discard {
		result.Obstacles = append(result.Obstacles,
			fmt.Sprintf("row %s was not discarded, because it is not listed as a loss that can be discarded", hex.EncodeToString(key)))
	}
	return result
}

// act carries out what an examination calls for. again reports that the shard may have changed, and must be examined again.
func (r *run) act(ctx context.Context, e *examination) (again bool, err error) {
	switch {
	case e.isRebuilding:
		return r.awaitReplicas(ctx, 0)
	case len(e.obstacles) > 0:
		return false, nil
	case e.rebuild != nil:
		return true, r.rebuildReplica(ctx, e.rebuild)
	case e.diagnosis != nil:
		return r.repairRows(ctx, e.source, e.diagnosis)
	default:
		return false, nil
	}
}

// rebuildReplica removes a replica and waits until the controller has replaced it. If the replica leads the shard, it hands the
// leadership to another one before the group removes it.
func (r *run) rebuildReplica(ctx context.Context, b *rebuild) error {
	err := r.Plane.DropReplica(ctx, b.next, b.basis)
	if _, changed := errors.AsType[*control.GenError](err); changed || errors.Is(err, control.ErrMoved) || errors.Is(err, control.ErrNoShard) {
		return nil // the verdict is about replicas that may no longer exist
	}
	if err != nil {
		return planeError(err, true)
	}
	r.done(b.step())
	after := b.next.Gen
	if b.isStandby {
		after-- // its removal is enough: the controller need not replace every standby, and nothing waits for one to be filled
	}
	_, err = r.awaitReplicas(ctx, after)
	return err
}

// awaitReplicas waits until the shard has all its replicas in a generation after gen. It returns false if that cannot happen now,
// because too few nodes are available.
func (r *run) awaitReplicas(ctx context.Context, gen uint64) (bool, error) {
	for {
		view, err := r.Plane.Placement(ctx)
		switch s, exists := view.Shard(r.shard); {
		case errors.Is(err, control.ErrUnavailable):
		case err != nil:
			return false, err
		case s.Gen > gen && view.IsComplete(r.shard):
			r.hasNewReplica = true
			return true, nil
		case !exists || !canComplete(view, s):
			return false, nil
		}
		if err := loop.Sleep(ctx, placementPoll); err != nil {
			return false, fmt.Errorf("wait for the new replica of shard %d, which the cluster continues to build: %w", r.shard, err)
		}
	}
}

// canComplete reports whether a shard's desired replicas are reachable, and enough stores are available for all of them.
func canComplete(view control.View, s control.Shard) bool {
	available := 0
	for _, store := range view.Stores {
		if !store.Live && slices.ContainsFunc(s.Replicas, func(r control.Replica) bool { return r.Store == store.UUID }) {
			return false
		}
		if store.Live && store.State == control.StoreUp && view.Regions.IsHome(store.Locality) {
			available++
		}
	}
	return available >= control.MaxReplicas
}

// repairRows applies d, and further diagnoses of the replica on source, until nothing is left that it can repair. Counters come last.
func (r *run) repairRows(ctx context.Context, source string, d *storagev1.Diagnosis) (changed bool, err error) {
	for round := range maxRounds {
		if round > 0 {
			if d, err = r.Diagnose(ctx, source, r.shard); err != nil {
				return false, fmt.Errorf("diagnose shard %d: %w", r.shard, err)
			}
		}
		progress := false
		switch rows := append(r.takeDiscards(d), d.Rows...); {
		case len(rows) > 0:
			progress, err = r.proposeRows(ctx, rows)
		case d.Recount != nil:
			progress, err = true, r.proposeRecount(ctx, d.Recount)
		}
		if err != nil {
			return false, err
		}
		if !progress {
			// Traffic or another repair may have resolved the rows, so only an empty diagnosis needs no second look.
			return changed || len(d.Rows) > 0, nil
		}
		changed = true
	}
	return true, nil
}

// takeDiscards returns the requested rows that d allows to be discarded.
func (r *run) takeDiscards(d *storagev1.Diagnosis) (rows []*storagev1.RepairRow) {
	for _, loss := range d.Losses {
		i := slices.IndexFunc(r.discard, func(key []byte) bool { return slices.Equal(key, loss.Row.GetKey()) })
		if i >= 0 && loss.Remedy == storagev1.Remedy_REMEDY_DISCARD_ROW {
			r.discard = slices.Delete(r.discard, i, i+1)
			rows = append(rows, loss.Row)
		}
	}
	return rows
}

// proposeRows sends rows in bounded commands, and reports whether any was changed.
func (r *run) proposeRows(ctx context.Context, rows []*storagev1.RepairRow) (progress bool, err error) {
	var changed tally
	defer func() {
		for _, step := range changed.steps() {
			r.done(step)
		}
	}()
	for chunk := range slices.Chunk(rows, bound.MaxRepairRows) {
		res, err := r.propose(ctx, &storagev1.Repair{Rows: chunk})
		if err != nil {
			return false, err
		}
		for i, item := range res.Items {
			if !item.Duplicate {
				changed.add(chunk[i])
				progress = true
			}
		}
	}
	return progress, nil
}

// proposeRecount corrects counters, unless another repair has come first.
func (r *run) proposeRecount(ctx context.Context, recount *storagev1.Recount) error {
	res, err := r.propose(ctx, &storagev1.Repair{Recount: recount})
	if res.Refusal != nil && res.Refusal.Code == result.Moved {
		return nil
	}
	if err != nil {
		return err
	}
	for _, step := range counterSteps(recount) {
		r.done(step)
	}
	return nil
}

func (r *run) propose(ctx context.Context, repair *storagev1.Repair) (result.Result, error) {
	res, err := r.Proposer.Do(ctx, r.shard, &storagev1.Command{Repair: repair})
	if err == nil && res.Refusal != nil {
		err = &shard.Refused{Refusal: res.Refusal}
	}
	return res, err
}

// planeError maps an error of the control plane to one of the API. isWrite means that the call may have taken effect.
func planeError(err error, isWrite bool) error {
	if errors.Is(err, control.ErrUnavailable) {
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: time.Second, Ambiguous: isWrite}
	}
	return err
}
