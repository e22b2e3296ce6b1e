package jobs

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// refusedSequences is the set of sequences for which a batch has had a job refused.
type refusedSequences map[keys.SequenceRef]bool

// createInSequence creates a job unless an earlier one of its batch and sequence was refused, which it would overtake.
func (cr *Creator) createInSequence(c *storagev1.CreateJob, refused refusedSequences) result.Item {
	sequence := keys.SequenceOf(c.Tenant, c.JobId, c.Template)
	if refused[sequence] {
		c = c.CloneVT()
		c.AfterRefusal = true
	}
	item := cr.createJob(c)
	if item.Refusal != nil {
		refused[sequence] = true
	}
	return item
}

// dependencyRefusal refuses a new job because of its sequence, its steps or an option's level. The caller has found no receipt for it.
func (cr *Creator) dependencyRefusal(c *storagev1.CreateJob) *result.Refusal {
	switch t := c.Template; {
	case t.Sequence == nil && len(t.Steps) == 0 && t.CleanupTimeoutMs == 0 && !t.AtMostOnce:
		// Levels up to 5 were released with no other check of such a job.
		return spec.ValidOptionsAtLevel(t, max(cr.Tx.Meta.Level, 5))
	case cr.Tx.Meta.Level < bound.WorkflowLevel:
		return result.Refuse(result.FailedPrecondition, "sequences and workflows need state machine level %d", bound.WorkflowLevel)
	case c.AfterRefusal:
		return &result.Refusal{
			Code: result.FailedPrecondition, Field: "sequence_key",
			Message: "an earlier job of this request with the same sequence key was not accepted; send this one again after it",
		}
	default:
		return spec.ValidOptionsAtLevel(t, cr.Tx.Meta.Level)
	}
}
