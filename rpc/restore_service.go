package rpc

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/access"
)

var restoreRules = map[protoreflect.Name]rule{
	"GetQuarantine":     clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"ReleaseQuarantine": clusterWide(access.Administer, notAudited, "cluster", unnamed),
}

func (s *server) restoreMethods(Backend) []*method { return nil }
