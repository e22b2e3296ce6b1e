package node

import (
	"context"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/node/backup/restore"
)

// RestorePart is RestoreArchive for the shards that a plan assigns to one node. The directories of all the plan's nodes together
// form one new cluster. The result has a ClusterID only for the plan's first node, and options.Shards must not be set.
func RestorePart(ctx context.Context, point *RestorePoint, plan archive.RestorePlan, name string, options RestoreOptions) (RestoreResult, error) {
	source, err := restore.Part(point, plan, name)
	if err != nil {
		return RestoreResult{}, err
	}
	return runRestore(ctx, source, options)
}
