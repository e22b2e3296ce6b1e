package jobs

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// keyInID is the key hash of a create whose id was derived from its idempotency key.
	keyInID = 1
	// redirectKey is the key of the record that holds the fairness key of a redirected create.
	redirectKey = "tag"
)

// redirect is ExactKeys.Redirect, but remembers under the plain id which fairness key an idempotency key was used with. A request with
// another fairness key, or for an ordinary queue, would get another id, find no receipt there, and create a second job.
func (cr *Creator) redirect(exact settings.ExactKeys, c *storagev1.CreateJob) *result.Refusal {
	redirect := exact.Redirect(c)
	if c.KeyHash != keyInID || cr.Settings.ExactQueues == 0 || keys.LeadingTag(c.JobId) != "" {
		return redirect
	}
	switch rec := cr.Records.Get(keys.MethodRedirect, c.Tenant, c.JobId, redirectKey); {
	case rec != nil && string(rec.Hash) != c.Template.FairnessKey:
		return cr.keyConflict("fairness_key")
	case rec != nil && !exact.EverApplied(c.Template):
		return cr.keyConflict("queue")
	case rec == nil && redirect != nil:
		cr.Records.Put(keys.MethodRedirect, c.Tenant, c.JobId, redirectKey, &storagev1.IdempotencyRecord{Hash: []byte(c.Template.FairnessKey)})
	}
	return redirect
}

func (cr *Creator) keyConflict(field string) *result.Refusal {
	cr.Tx.Meta.ConflictsTotal++
	return result.Conflict([]string{field}, "the idempotency key was already used by a different request")
}
