package reads

import (
	"cmp"
	"context"
	"errors"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

var errBelowLevel = errors.New("a shard is below the level")

func readMeta(_ uint32, r rows.Reader) (*storagev1.Meta, error) { return rows.ReadMeta(r), nil }

// HasLevel reports whether every shard has reached a state machine level. A stale read is enough to prove that, and needs no quorum.
func HasLevel(ctx context.Context, s shard.Source, level uint32) (bool, error) {
	return hasLevel(ctx, s, level, []bool{true, false})
}

// SeemsToHaveLevel is HasLevel with stale reads alone. It returns false if one fails.
func SeemsToHaveLevel(ctx context.Context, s shard.Source, level uint32) bool {
	ok, _ := hasLevel(ctx, s, level, []bool{true})
	return ok
}

// hasLevel tries each shard with the given kinds of read, which are stale or not.
func hasLevel(ctx context.Context, s shard.Source, level uint32, reads []bool) (bool, error) {
	check := func(ctx context.Context, id uint32) (err error) {
		for _, stale := range reads {
			var meta *storagev1.Meta
			if meta, err = shard.Reading(s, stale, readMeta)(ctx, id); err == nil && meta.GetLevel() >= level {
				return nil
			}
		}
		return cmp.Or(err, errBelowLevel)
	}
	return shard.WithMap(s, func(m *shard.Map) (bool, error) {
		err := shard.Each(ctx, m.Shards(), 1, check)
		if errors.Is(err, errBelowLevel) {
			return false, nil
		}
		return err == nil, err
	})
}

// LimitsKeysPerShard reports whether a queue has limits per fairness key that get looser with every shard. q may be nil.
func LimitsKeysPerShard(q *storagev1.QueueSettings) bool {
	limits := q.GetLimits()
	return !q.GetDeleted() && !q.GetExactKeyLimits() && (limits.GetKeyConcurrency() != 0 || limits.GetKeyRate().GetStarts() != 0)
}
