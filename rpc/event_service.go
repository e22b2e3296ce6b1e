package rpc

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/eventlog"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// ConsumerStore is implemented by the node.
type ConsumerStore interface{}

var eventRules = map[protoreflect.Name]rule{
	"ReadEvents":          ruleFor(access.Read, notAudited, func(s *scope, r *v1.ReadEventsRequest) error { return s.events(r.Filter) }),
	"CreateEventConsumer": clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"GetEventConsumer":    clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"ListEventConsumers":  clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"CommitEventConsumer": clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"ResetEventConsumer":  clusterWide(access.Administer, notAudited, "cluster", unnamed),
	"DeleteEventConsumer": clusterWide(access.Administer, notAudited, "cluster", unnamed),
}

// eventMethods lists the methods of EventService.
func (s *server) eventMethods(b Backend, opts Options) []*method {
	events := &eventService{log: eventlog.NewReader(b, ""), shards: b, clock: b, stopping: opts.Stopping}
	return []*method{
		unary(s, carillonv1connect.EventServiceReadEventsProcedure, maxOtherBytes, events.readEvents),
	}
}
