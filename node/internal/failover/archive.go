package failover

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// archiveTimeout limits how long a plan waits for the archive, which may have been lost with the home.
const archiveTimeout = 10 * time.Second

// ErrNoArchive is the error of Operator.ArchivePointMS on a node that does not archive.
var ErrNoArchive = errors.New("this node runs without --archive-to")

// compareWithArchive adds the archive's recovery point to a plan, or says why that is unknown. own is this node's inventory.
func (o *Operator) compareWithArchive(ctx context.Context, own Inventory, plan *carillonv1.Failover) {
	timeout := archiveTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ms, err := o.ArchivePointMS(ctx)
	if err == nil {
		plan.ArchiveRecoveryPoint = timestamp(ms)
	} else if own.ArchiveTo != "" || !errors.Is(err, ErrNoArchive) {
		plan.Message = strings.TrimPrefix(fmt.Sprintf("%s; the archive's recovery point is unknown (%v); "+
			"'carillon backup list' shows whether a restore would lose less", plan.Message, err), "; ")
	}
}
