package query

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
)

// ReadRunOfLease is ReadRun for a worker. It refuses unless id is a step that is leased under this fencing number and has this ancestor.
func ReadRunOfLease(r rows.Reader, id keys.Identity, fencing uint64, ancestor string) (*RunView, *result.Refusal) {
	e := rows.ExecutionAt(r, keys.Leased(fencing))
	if e == nil || keys.IdentityOf(e) != id {
		return nil, result.Refuse(result.FailedPrecondition, "the lease has ended; stop working on this execution")
	}
	run := ReadRun(r, e)
	if run == nil {
		return nil, result.Refuse(result.FailedPrecondition, "the execution is not a step of a workflow run")
	}
	name := keys.ParseStep(id.Discriminator).Name
	if g := spec.GraphOf(run.Execution.Template.Steps); g != nil {
		own, hasOwn := g.Index[name]
		if other, hasOther := g.Index[ancestor]; hasOwn && hasOther && g.Ancestors[own].Has(other) {
			return run, nil
		}
	}
	return nil, result.Refuse(result.FailedPrecondition, "step %q does not come after a step %q, so it cannot read its items", name, ancestor)
}
