package rpc

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/access"
)

var reconcileRules = map[protoreflect.Name]rule{
	"Reconcile": clusterWide(access.Administer, notAudited, "cluster", unnamed),
}

func (s *server) reconcileMethods(Backend) []*method { return nil }
