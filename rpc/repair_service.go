package rpc

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/access"
)

// Repairer is implemented by the node.
type Repairer interface{}

var repairRules = map[protoreflect.Name]rule{
	"PlanRepair":  clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"ApplyRepair": clusterWide(access.Administer, notAudited, "cluster", unnamed),
}

func (s *server) repairMethods(Repairer) []*method { return nil }
