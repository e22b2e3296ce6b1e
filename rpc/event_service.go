package rpc

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/access"
)

// ConsumerStore is implemented by the node.
type ConsumerStore interface{}

var eventRules = map[protoreflect.Name]rule{
	"ReadEvents":          clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"CreateEventConsumer": clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"GetEventConsumer":    clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"ListEventConsumers":  clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"CommitEventConsumer": clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"ResetEventConsumer":  clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"DeleteEventConsumer": clusterWide(access.Administer, notAudited, "cluster", unnamed),
}

func (s *server) eventMethods(Backend, Options) []*method { return nil }
