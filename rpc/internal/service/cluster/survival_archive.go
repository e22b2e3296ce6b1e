package cluster

import (
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/text/statename"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxRecoveryAge is also the threshold of the alarm archive-behind, which a node that has just started does not raise yet.
const maxRecoveryAge = time.Minute

func (c *cluster) diskLoss() *v1.Survival {
	status := c.status
	a := status.Archive
	if a == nil {
		command := reconfigure(status, "--archive-to LOCATION", "--archive-to LOCATION --archive-recipient KEY")
		return gap(remedy{"give every node an archive (serve --archive-to), and restart it", command}, "there is no continuous backup")
	}
	repair := remedy{"repair the archive's storage, or restart the nodes with working archive settings", serveCommand + " --archive-to LOCATION"}
	if !c.hasQuorum() { // the outage stops the archive too, and a restart would make it worse
		repair = remedy{"restore the quorum first, and do not restart running nodes; then check the archive again", statusCommand}
	}
	wait := remedy{"wait for the uploads, which need a leader for every shard", statusCommand}
	age := max(0, status.Time.AsTime().Sub(a.RecoveryPoint.AsTime())) // it may come from another node's clock
	isBehind := slices.ContainsFunc(status.Alarms, func(a *v1.Alarm) bool { return a.Name == "archive-behind" })
	switch {
	case a.Problem != "" && a.RecoveryPoint == nil && !isBehind: // a healthy cluster starts by waiting for its nodes' reports
		return gap(remedy{"check again in a minute", statusCommand}, "the archive has no recovery point yet: %s", a.Problem)
	case a.Problem != "":
		return gap(repair, "archiving fails: %s", a.Problem)
	case a.RecoveryPoint == nil:
		return gap(wait, "the archive has no recovery point yet")
	case len(a.ShardsAwaitingBase) > 0:
		return gap(wait, "recent changes of shard %d cannot be restored until its next base is uploaded", a.ShardsAwaitingBase[0])
	case age >= maxRecoveryAge:
		return gap(wait, "a restore would lose the last %s of writes", statename.Lag(age))
	case isBehind:
		return gap(repair, "unknown, because the alarm archive-behind is raised")
	}
	s := survives("after a restore with your copy of the archive's keys, which may lose the last %s of writes", statename.Lag(age))
	if !strings.HasPrefix(a.Location, "s3://") {
		s.Detail = "only if the directory " + a.Location + " is on other disks, which the cluster cannot check, and " + s.Detail
	}
	return s
}
