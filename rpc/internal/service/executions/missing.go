package executions

import (
	"context"
	"errors"

	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// explainMissing adds to err why the execution does not exist, if that is known and the caller may read its job.
func explainMissing(ctx context.Context, executionID string, err error) error {
	if missing, ok := errors.AsType[*reads.MissingExecution](err); ok && guard.CallerOf(ctx).MayRead(missing.Tenant, missing.Queue) {
		return apierror.NotFound("no execution %q: %s", executionID, missing.Reason)
	}
	return err
}
