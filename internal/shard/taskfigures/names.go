package taskfigures

import (
	"maps"
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// MaxNames is how many combinations of name and queue get their own figures in one shard, for each tenant, kind of name and hour. So
// tenants do not compete, and neither do a tenant's handlers and its recurring jobs.
const MaxNames = 250

// nameScope is what MaxNames applies to.
type nameScope struct {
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
}

// names decides which series counts a run. The decisions depend only on the stored sets and on the order of the runs, and do not change if
// some of the resulting sets are stored. So every reader of a batch's events comes to the same ones, even while the batch is being stored.
type names map[nameScope]*nameSet

// resolve returns s if there is room for it, or else the other tasks of its queue, or else those of its tenant. It also returns the set
// that lists the result, if any.
func (n names) resolve(r fsm.Reader, s Series, atMS int64) (Series, *nameSet) {
	for _, candidate := range [...]Series{s, {s.Tenant, s.Queue, otherTasks}} {
		set := n.setOf(r, nameScope{s.Tenant, candidate.Kind, roundDown(atMS, hourMS)})
		if set.admit(candidate) {
			return candidate, set
		}
	}
	return Series{s.Tenant, "", otherTasks}, nil
}

func (n names) setOf(r fsm.Reader, scope nameScope) *nameSet {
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
	scope.tenant = strings.Clone(scope.tenant)
	n[scope] = set
	return set
}

func (set *nameSet) admit(s Series) bool {
	var buf [2 * taskname.MaxBytes]byte
	hash := xxhash.Sum64(append(appendTerminated(buf[:0], s.Queue), s.Name...))
	if _, isListed := set.hashes[hash]; isListed {
		return true
	}
	if len(set.hashes) >= MaxNames {
		return false
	}
	set.hashes[hash], set.isChanged = struct{}{}, true
	return true
}

func (set *nameSet) row() *storagev1.FiguresRow {
	return &storagev1.FiguresRow{Key: set.key, Value: encode(&storagev1.FigureNames{Hashes: slices.Sorted(maps.Keys(set.hashes))})}
}
