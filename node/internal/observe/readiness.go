package observe

import (
	"errors"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/node/internal/admission"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
)

// Readiness decides whether the node should receive requests.
type Readiness struct {
	Local     *hosted.Shards
	Leaders   *cluster.Leaders
	Admission *admission.Controller
	// Forming reports whether the shards of a new cluster are still being raised to their first level. It may be nil.
	Forming func() bool
}

// Reasons returns the reasons why this node is not ready, or nil if it is.
func (r *Readiness) Reasons() []string {
	var reasons []string
	missing := 0
	for _, shard := range r.Local.Slots.IDs {
		if !r.Leaders.Known(shard) {
			missing++
		}
	}
	if missing > 0 {
		reasons = append(reasons, fmt.Sprintf("%d of %d shards have no established leader", missing, len(r.Local.Slots.IDs)))
	} else if r.Admission.Starting() {
		reasons = append(reasons, "the tenants' quota usage is not known yet")
	} else if r.Forming != nil && r.Forming() && len(r.Local.Host.Status()) > 0 {
		reasons = append(reasons, "the shards of the new cluster are still being initialized")
	}
	if err := r.Local.Dispatcher.Ready(); err != nil {
		reasons = append(reasons, err.Error())
	}
	if !r.Local.Clock.MayFire() {
		reasons = append(reasons, "the clock is not trusted: "+r.Local.Clock.State().String())
	}
	return reasons
}

// Err returns the Reasons as one error, or nil if the node is ready.
func (r *Readiness) Err() error {
	if reasons := r.Reasons(); len(reasons) > 0 {
		return errors.New(strings.Join(reasons, "; "))
	}
	return nil
}
