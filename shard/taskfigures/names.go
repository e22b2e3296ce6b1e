package taskfigures

import (
	"maps"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// These limits say how many combinations of name and queue get their own figures in one shard, for each kind of name and hour. So a
// tenant's handlers do not compete with its recurring jobs.
const (
	// MaxNames applies to each tenant.
	MaxNames = 250
	// maxSharedNames applies to the commands and to the jobs of all tenants together. There can be as many of these names as there are
	// jobs, and storing the figures of a single run costs as much as the run itself.
	maxSharedNames = 1000
	// reservedNames is how many names a tenant gets even if others have reached maxSharedNames.
	reservedNames = 10
)

// hasSharedLimit reports whether maxSharedNames applies to a kind of name.
func hasSharedLimit(kind taskname.Kind) bool {
	return kind == taskname.KindCommand || kind == taskname.KindJob
}

// nameScope is what a limit applies to.
type nameScope struct {
	// tenant is empty for all tenants together.
	tenant string
	kind   taskname.Kind
	hourMS int64
}

// nameSet has the hashes of the series that have their own figures in a scope.
type nameSet struct {
	key    []byte
	hashes map[uint64]struct{}
	// isChanged is set while the stored row lacks some of them.
	isChanged bool
	// shared is the set of all tenants, if maxSharedNames applies to this one.
	shared *nameSet
}

// names decides which series counts a run. The decisions depend only on the stored sets and on the order of the runs, and do not change if
// some of the resulting sets are stored, provided that no tenant's set is stored before its shared one. So every reader of a batch's events
// comes to the same ones, even while the batch is being stored.
type names map[nameScope]*nameSet

// resolve returns s if there is room for it, or else the other tasks of its queue, or else those of its tenant. It also returns the set
// that lists the result, if any.
func (n names) resolve(r rows.Reader, s Series, atMS int64) (Series, *nameSet) {
	for _, candidate := range [...]Series{s, {s.Tenant, s.Queue, otherTasks}} {
		set := n.setOf(r, nameScope{s.Tenant, candidate.Kind, roundDown(atMS, hourMS)})
		if set.admit(candidate) {
			return candidate, set
		}
	}
	return Series{s.Tenant, "", otherTasks}, nil
}

func (n names) setOf(r rows.Reader, scope nameScope) *nameSet {
	if set := n[scope]; set != nil {
		return set
	}
	// The rows expire with the minutes of their hour. Events that are counted later than that start a new set.
	key := resolutions[0].prefix(scope.hourMS)
	key[len(key)-1] = tagNames
	set := &nameSet{key: append(appendTerminated(key, scope.tenant), byte(scope.kind)), hashes: map[uint64]struct{}{}}
	var stored storagev1.FigureNames
	value, _ := r.Get(set.key)
	if stored.UnmarshalVT(value) != nil {
		panic(corrupt(set.key))
	}
	for _, hash := range stored.Hashes {
		set.hashes[hash] = struct{}{}
	}
	if scope.tenant != "" && hasSharedLimit(scope.kind) {
		set.shared = n.setOf(r, nameScope{"", scope.kind, scope.hourMS})
	}
	scope.tenant = strings.Clone(scope.tenant)
	n[scope] = set
	return set
}

// admit adds a series to a tenant's set if there is room, and reports whether the set lists it.
func (set *nameSet) admit(s Series) bool {
	var buf [4 * taskname.MaxBytes]byte
	hash := xxhash.Sum64(append(appendTerminated(appendTerminated(buf[:0], s.Tenant), s.Queue), s.Name...))
	limit := MaxNames
	if set.shared != nil && len(set.hashes) < MaxNames && !set.shared.add(hash, maxSharedNames) {
		limit = reservedNames
	}
	return set.add(hash, limit)
}

// add adds a hash unless the set has reached a limit, and reports whether the set has it.
func (set *nameSet) add(hash uint64, limit int) bool {
	if _, isListed := set.hashes[hash]; isListed {
		return true
	}
	if len(set.hashes) >= limit {
		return false
	}
	set.hashes[hash], set.isChanged = struct{}{}, true
	return true
}

// appendChanged appends the rows of the set and of its shared one, if they have changed since the last call.
func (set *nameSet) appendChanged(rows []*storagev1.FiguresRow) []*storagev1.FiguresRow {
	for ; set != nil; set = set.shared {
		if set.isChanged {
			value := encode(&storagev1.FigureNames{Hashes: slices.Sorted(maps.Keys(set.hashes))})
			rows = append(rows, &storagev1.FiguresRow{Key: set.key, Value: value})
			set.isChanged = false
		}
	}
	return rows
}
