package settings

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ExactKeys enforces exact_key_limits: a job enters such a queue only if its id has the {tag} of its fairness key. A key's jobs
// then share a slot, which no split divides.
type ExactKeys struct {
	level uint32
	queue func(name string) *storagev1.QueueSettings
}

// ExactKeys returns the rule for the cached settings at a level.
func (c *Cache) ExactKeys(level uint32) ExactKeys {
	return ExactKeys{level, func(name string) *storagev1.QueueSettings { return c.Queues[name] }}
}

// ReadExactKeys returns the rule for the stored settings at a level.
func ReadExactKeys(r rows.Reader, level uint32) ExactKeys {
	return ExactKeys{level, func(name string) *storagev1.QueueSettings { return ReadQueue(r, name) }}
}

// Redirect refuses, as Aborted and with this shard's tag generation, a create that must go to its other id next. The caller has
// found no receipt for it.
//
// A create with auto_tag has a plain and a tagged id, usually in different shards, and must never be accepted under both. It carries
// the generation at which the other id had no receipt. That generation selects one of the ids, and a shard that is past it refuses.
// Two tries that were accepted under different ids would have different generations. But the try with the higher one has checked
// the other id after that shard stopped accepting the lower one, and would have found its receipt.
func (x ExactKeys) Redirect(c *storagev1.CreateJob) *result.Refusal {
	if !c.AutoTag || x.level < bound.ExactKeyLimitsLevel {
		return nil
	}
	generation, needsTag := x.generation(c.Template), c.TagGeneration%2 == 1
	if generation <= c.TagGeneration && needsTag == (keys.LeadingTag(c.JobId) != "") {
		return nil
	}
	return &result.Refusal{Code: result.Aborted, Version: generation, Message: "the job may belong under its other id"}
}

// EverApplied reports whether one of t's queues has or had exact_key_limits.
func (x ExactKeys) EverApplied(t *storagev1.Template) bool {
	return x.level >= bound.ExactKeyLimitsLevel && x.generation(t) > 0
}

// generation grows whenever exact_key_limits changes in one of t's queues. It is odd if one of them has the setting, and 0 if none
// ever had.
func (x ExactKeys) generation(t *storagev1.Template) (g uint64) {
	for i := range queueCount(t) {
		q := x.queue(queueAt(t, i))
		if g += 2 * q.GetExactKeyChanges(); q.GetExactKeyLimits() {
			g |= 1
		}
	}
	return g
}

// CreateRefusal refuses a new job that has passed Redirect, if it is in the wrong slot for one of its queues.
func (x ExactKeys) CreateRefusal(c *storagev1.CreateJob) *result.Refusal {
	if c.AutoTag {
		return nil
	}
	switch queue := x.refusingQueue(c.JobId, nil, c.Template); {
	case queue == "":
		return nil
	case c.UniqueKey != "" || c.DebounceKey != "" || c.Template.Sequence != nil:
		return result.Invalid("fairness_key", "must equal the job's unique, debounce or sequence key, because that key selects the shard and "+
			"queue %q has exact_key_limits; that key is %q, so make them equal, remove one, or use another queue",
			queue, cmp.Or(c.UniqueKey, c.DebounceKey, c.Template.Sequence.GetKey()))
	default:
		return result.Invalid("fairness_key", "needs a job id that begins with %s, because queue %q has exact_key_limits; "+
			"add that tag to the id; CreateJob also adds it if you omit the id or set tag_id (--tag-id)", idhash.TagOf(c.Template.FairnessKey), queue)
	}
}

// ChangeRefusal refuses to change a job's template from old to t, if that puts it in the wrong slot for one of its queues.
func (x ExactKeys) ChangeRefusal(jobID string, old, t *storagev1.Template) *result.Refusal {
	queue := x.refusingQueue(jobID, old, t)
	if queue == "" {
		return nil
	}
	return result.Invalid("fairness_key", "needs a job id that begins with %s, because queue %q has exact_key_limits; "+
		"an id cannot change, so create a new job instead", idhash.TagOf(t.FairnessKey), queue)
}

// MoveRefusal is ChangeRefusal for an execution that moves to a queue. A backfill has a fairness key of its own, and is exempt.
func (x ExactKeys) MoveRefusal(e *storagev1.Execution, queue string) *result.Refusal {
	if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL {
		return nil
	}
	return x.ChangeRefusal(e.JobId, e.Template, &storagev1.Template{Queue: queue, FairnessKey: e.Template.GetFairnessKey()})
}

// refusingQueue returns a queue of t for which the id lacks its tag, or "". A job that is older than the setting may stay in its
// queue with its key. old is nil for a new job.
func (x ExactKeys) refusingQueue(jobID string, old, t *storagev1.Template) string {
	key := t.GetFairnessKey()
	if key == "" || x.level < bound.ExactKeyLimitsLevel {
		return ""
	}
	for i := range queueCount(t) {
		queue := queueAt(t, i)
		if !x.queue(queue).GetExactKeyLimits() || old.GetFairnessKey() == key && usesQueue(old, queue) {
			continue
		}
		if keys.LeadingTag(jobID) != idhash.TagOf(key) {
			return queue
		}
	}
	return ""
}

// queueCount and queueAt enumerate a template's own queue and those of its steps, which share its id and its fairness key.
func queueCount(t *storagev1.Template) int { return 1 + len(t.Steps) }

func queueAt(t *storagev1.Template, i int) string {
	if i == 0 {
		return t.Queue
	}
	return cmp.Or(t.Steps[i-1].Queue, t.Queue)
}

func usesQueue(t *storagev1.Template, queue string) bool {
	return t.Queue == queue || slices.ContainsFunc(t.Steps, func(s *storagev1.Step) bool { return s.Queue == queue })
}
