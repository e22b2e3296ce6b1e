package recovery

import (
	"context"
	"encoding/json"
	"log/slog"

	"github.com/carillon-scheduler/carillon/control"
)

// restoredRegionsRecord holds a backup's regions until the restored node starts with peers. Only then is its region known, and a home
// without nodes would leave the cluster without a controller.
const restoredRegionsRecord = "restored-regions"

// addRegions leaves out a switchover and the last failover, which concern the old cluster's nodes.
func (c *Records) addRegions(_ string, value []byte) error {
	var r control.Regions
	if err := json.Unmarshal(value, &r); err != nil {
		return err
	}
	c.Cluster.Regions = control.Regions{Home: r.Home, Standby: r.Standby, Epoch: r.Epoch}
	return control.CheckRegion(r.Home)
}

func (r *restoration) writeRegions(ctx context.Context) error {
	switch saved := r.Records.Cluster.Regions; {
	case r.Regions.IsSet():
		return control.PutRegions(ctx, r.plane, r.Regions)
	case saved.IsSet():
		return update(ctx, r.plane, restoredRegionsRecord, func(stored *control.Regions) { *stored = saved })
	}
	return nil
}

// ResumeRegions puts restored regions into force, if there are any, with the home in the calling node's region. A node with peers calls it
// before it admits others, so the restored node decides. An interrupted call is completed by the next one.
func ResumeRegions(ctx context.Context, p control.RecordPlane, region string, logger *slog.Logger) error {
	saved, revision, err := get[control.Regions](ctx, p, restoredRegionsRecord)
	if err != nil || revision == 0 {
		return err
	}
	next := saved
	switch region {
	case "":
		logger.Warn("the backup's regions are dropped, because this node has no region, so nodes in any region can get votes; "+
			"to get them back, restart the nodes with --locality and run 'carillon region set'", "home", saved.Home, "standby", saved.Standby)
	case saved.Home:
		logger.Info("the backup's regions are in force", "home", saved.Home, "standby", saved.Standby)
	case saved.Standby:
		next.Standby = saved.Home
		fallthrough
	default:
		next.Home, next.Epoch = region, saved.Epoch+1
		logger.Warn("the home has moved to the restored node's region", "old_home", saved.Home, "home", next.Home, "standby", next.Standby)
	}
	if region != "" {
		if err := update(ctx, p, control.RegionsRecord, func(r *control.Regions) { *r = next }); err != nil {
			return err
		}
	}
	_, err = p.PutRecord(ctx, control.Record{Key: restoredRegionsRecord, Revision: revision})
	return err
}
