package executions

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// This file has the parts of a requeue and a purge that concern sequences.

// blockedTimeout limits the search for the jobs that a purge releases. It is only for a warning, so an unavailable shard must not
// keep the purge from reaching the others.
const blockedTimeout = 3 * time.Second

// idList has a request's execution ids, each once, with those of a sequence in the order in which their jobs were accepted.
type idList struct {
	texts  []string
	ids    []keys.Identity
	shards []uint32
}

func parseIDList(texts []string, m *shard.Map) (idList, error) {
	var v validate.Violations
	parsed := make(map[string]keys.Identity, len(texts))
	for i, text := range texts {
		parsed[text] = v.Execution(fmt.Sprintf("execution_ids[%d]", i), text)
	}
	if err := v.Err(); err != nil {
		return idList{}, err
	}
	position := func(text string) uint64 {
		if id := parsed[text]; query.MayBeInSequence(id) {
			return id.Incarnation
		}
		return 0
	}
	list := idList{texts: slices.SortedFunc(maps.Keys(parsed), func(a, b string) int {
		return cmp.Or(cmp.Compare(position(a), position(b)), cmp.Compare(a, b))
	})}
	for _, text := range list.texts {
		id := parsed[text]
		list.ids, list.shards = append(list.ids, id), append(list.shards, m.ShardOf(id.Tenant, id.JobID))
	}
	return list, nil
}

// orderFor returns the order for a command to a shard, which also names the jobs of the request's other commands.
func (l idList) orderFor(shardID uint32, order *storagev1.DeadLetterOrder) *storagev1.DeadLetterOrder {
	var together []uint64
	for i, id := range l.ids {
		if l.shards[i] == shardID && query.MayBeInSequence(id) {
			together = append(together, id.Incarnation)
		}
	}
	if len(together) < 2 {
		return order
	}
	own := order.CloneVT()
	own.TogetherWith, own.Payload = together, order.Payload
	return own
}

func (s *Service) blockedByIDs(ctx context.Context, ids []keys.Identity) []reads.Blocked {
	ctx, cancel := context.WithTimeout(ctx, blockedTimeout)
	defer cancel()
	return reads.BlockedByEach(ctx, s.Shards, ids)
}

func (s *Service) blockedByFilter(ctx context.Context, f *storagev1.Selection) reads.Blocked {
	ctx, cancel := context.WithTimeout(ctx, blockedTimeout)
	defer cancel()
	blocked, _ := reads.BlockedByDeadLetters(ctx, s.Shards, f) // the purge itself reports an unavailable shard
	return blocked
}

func warnOfReleased(ctx context.Context, b reads.Blocked) {
	if b.Count > 0 {
		call.WarnOfState(ctx, "sequence_released", "a sequence continues without its purged dead letters, which releases %s",
			statename.BlockedJobs(b.Count, b.JobIDs))
	}
}
