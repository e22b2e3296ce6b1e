package control

import "github.com/carillon-scheduler/carillon/internal/control/placement"

// These types are documented in [placement].
type (
	Controller = placement.Controller
	Duty       = placement.Duty
	Plan       = placement.Plan
	Sightings  = placement.Sightings
	Transfer   = placement.Transfer
)

// These constants are documented in [placement].
const (
	MaxChanging  = placement.MaxChanging
	MaxTransfers = placement.MaxTransfers
)

// ActualOf calls [placement.ActualOf].
func ActualOf(desired Shard, was Actual, epoch, gen uint64, voters, learners []uint64) Actual {
	return placement.ActualOf(desired, was, epoch, gen, voters, learners)
}

// AdvanceRegions calls [placement.AdvanceRegions].
func AdvanceRegions(v View, members []Member, nowMS int64) (next Regions, changed bool) {
	return placement.AdvanceRegions(v, members, nowMS)
}

// BalanceLeaders calls [placement.BalanceLeaders].
func BalanceLeaders(v View) []Transfer {
	return placement.BalanceLeaders(v)
}

// DutyOf calls [placement.DutyOf].
func DutyOf(desired Shard, actual Actual, store string, localID, gen uint64) Duty {
	return placement.DutyOf(desired, actual, store, localID, gen)
}

// PackLeaders calls [placement.PackLeaders].
func PackLeaders(v View) []Transfer {
	return placement.PackLeaders(v)
}

// Place calls [placement.Place].
func Place(v View) Plan {
	return placement.Place(v)
}

// SeedStores calls [placement.SeedStores].
func SeedStores(live []StoreRecord) (uuids []string) {
	return placement.SeedStores(live)
}

// VoterToRetire calls [placement.VoterToRetire].
func VoterToRetire(v View, members []Member) (store string) {
	return placement.VoterToRetire(v, members)
}

// WithoutReplica calls [placement.WithoutReplica].
func WithoutReplica(v View, id uint32, store string) (Shard, error) {
	return placement.WithoutReplica(v, id, store)
}
