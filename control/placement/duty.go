package placement

import (
	"slices"

	"github.com/carillon-scheduler/carillon/control"
)

// Duty lists what a store must do about its replica of a shard. The fields are in the order of the actions.
type Duty struct {
	// Remove is true if the local replica must be removed, because its group has reached a generation without it.
	Remove bool
	// Add is the id of an empty replica to create on the store, or 0 if there is none.
	Add uint64
	// Stands is true if the store has a replica afterwards. That replica must be given the desired membership.
	Stands bool
}

// DutyOf compares a shard's desired and actual placement with a store's local replica. localID is that replica's id,
// or 0 if there is none, and gen is its generation.
//
// A replica is created only if the desired record lists it. It is destroyed only if a published configuration of at
// least its own generation omits it, so a store with outdated records does nothing. Removal does not wait for the
// currently desired generation, because reaching that may require a new replica on this very store.
func DutyOf(desired control.Shard, actual control.Actual, store string, localID, gen uint64) Duty {
	own := uint64(0)
	for _, r := range slices.Concat(desired.Replicas, desired.Standbys) {
		if r.Store == store {
			own = r.RID
		}
	}
	d := Duty{Remove: localID != 0 && localID != own && reachedWithout(actual, gen, localID)}
	d.Stands = localID != 0 && !d.Remove
	if !d.Stands && own != 0 {
		d.Add, d.Stands = own, true
	}
	return d
}

// reachedWithout reports whether the group is known to have reached generation gen or later without replica id. It is false
// if nothing has been published about the group yet.
func reachedWithout(a control.Actual, gen, id uint64) bool {
	has := func(r control.Replica) bool { return r.RID == id }
	return len(a.Voters) > 0 && a.Gen >= gen && !slices.ContainsFunc(a.Voters, has) && !slices.ContainsFunc(a.Learners, has)
}

// ActualOf builds the record that a shard's leader publishes, under its epoch, when the group has reached generation
// gen. was is the previously published record.
func ActualOf(desired control.Shard, was control.Actual, epoch, gen uint64, voters, learners []uint64) control.Actual {
	known := slices.Concat(was.Voters, was.Learners, desired.Dropped, desired.Replicas, desired.Standbys)
	withStores := func(ids []uint64) (at []control.Replica) {
		for _, id := range ids {
			r := control.Replica{RID: id}
			for _, k := range known {
				if k.RID == id {
					r.Store = k.Store
				}
			}
			at = append(at, r)
		}
		return at
	}
	return control.Actual{Shard: desired.ID, Epoch: epoch, Gen: gen, Voters: withStores(voters), Learners: withStores(learners)}
}
