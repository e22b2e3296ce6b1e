package rescue

import (
	"context"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/store"
)

// The rescue tests start a node on the rescued directory. They are in package rescue_test and
// reach the individual steps of a rescue through this file.

func (r *Rescue) Dir() *datadir.Dir                { return r.dir }
func (r *Rescue) Engine() store.Engine             { return r.engine }
func (r *Rescue) Replicas() []replica.ReplicaState { return r.replicas }
func (r *Rescue) Remains() etcdplane.Remains       { return r.remains }

func (r *Rescue) RescueControl(ctx context.Context) ([]control.Shard, error) {
	return r.rescueControl(ctx)
}
