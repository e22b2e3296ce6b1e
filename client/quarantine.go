package client

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// GetQuarantine reports whether the cluster is in quarantine after a restore. Before the
// release it counts the work that the old cluster may already have run, and afterwards it
// reports the release's progress.
func (c *Client) GetQuarantine(
	ctx context.Context, req *carillonv1.GetQuarantineRequest,
) (*carillonv1.GetQuarantineResponse, error) {
	return unary(ctx, c, idempotent, c.restores.GetQuarantine, req)
}

// ReleaseQuarantine begins the release of a restored cluster. If the result's state is
// RELEASING, the release continues on the server, and [Client.GetQuarantine] reports its
// progress. The call can be repeated. It returns [ErrFailedPrecondition] if the cluster was
// not restored, or if a release with another mode or time has begun.
func (c *Client) ReleaseQuarantine(
	ctx context.Context, req *carillonv1.ReleaseQuarantineRequest,
) (*carillonv1.Quarantine, error) {
	res, err := unary(ctx, c, idempotent, c.restores.ReleaseQuarantine, req)
	return res.GetQuarantine(), err
}
