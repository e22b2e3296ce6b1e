package rpc

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/eventlog"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// consumerKind starts the audit target of a named consumer.
const consumerKind = "event-consumer"

// eventRules are the rules of EventService. consumerService checks access to a consumer once it has read it.
var eventRules = map[protoreflect.Name]rule{
	"ReadEvents": ruleFor(access.Read, notAudited, func(s *scope, r *v1.ReadEventsRequest) error { return s.events(r.Filter) }),
	"CreateEventConsumer": ruleFor(access.Read, access.CategoryChange, func(s *scope, r *v1.CreateEventConsumerRequest) error {
		f := r.Filter
		s.detail = fmt.Sprintf("tenant=%s queue=%s job=%s %s", f.GetTenant(), f.GetQueue(), f.GetJobId(), describeStart(r.Start))
		return s.object(access.Read, consumerKind, r.Name, named(f.GetTenant(), anyName), named(f.GetQueue(), anyName))
	}),
	"GetEventConsumer":    consumerRule(notAudited),
	"ListEventConsumers":  {permission: access.Read},
	"CommitEventConsumer": consumerRule(notAudited),
	"ResetEventConsumer": detailed(consumerRule(access.CategoryChange),
		func(r *v1.ResetEventConsumerRequest) string { return describeStart(r.Start) }),
	"DeleteEventConsumer": consumerRule(access.CategoryChange),
}

func consumerRule(category access.Category) rule {
	return ruleFor(access.Read, category, func(s *scope, r namedRequest) error {
		return s.object(access.Read, consumerKind, r.GetName(), anyName, anyName)
	})
}

func describeStart(start *v1.EventStart) string {
	switch {
	case start.GetOldest():
		return "start=oldest"
	case start.GetTime() != nil:
		return "start=" + start.Time.AsTime().Format(time.RFC3339Nano)
	}
	return "start=now"
}

// eventMethods lists the methods of EventService.
func (s *server) eventMethods(b Backend, opts Options) []*method {
	log, store := eventlog.NewReader(b, opts.ClusterID), opts.Consumers
	if store != nil && opts.Access != nil {
		store = tokenGrantStore{store, opts.Access}
	}
	events := &eventService{log: log, shards: b, clock: b, stopping: opts.Stopping}
	consumers := &consumerService{store: store, log: log, clock: b, creating: make(chan struct{}, 1)}
	return []*method{
		unary(s, carillonv1connect.EventServiceReadEventsProcedure, maxOtherBytes, events.readEvents),
		unary(s, carillonv1connect.EventServiceCreateEventConsumerProcedure, maxOtherBytes, withConsumerStore(store, consumers.create)),
		unary(s, carillonv1connect.EventServiceGetEventConsumerProcedure, maxOtherBytes, withConsumerStore(store, consumers.get)),
		unary(s, carillonv1connect.EventServiceListEventConsumersProcedure, maxOtherBytes, withConsumerStore(store, consumers.list)),
		unary(s, carillonv1connect.EventServiceCommitEventConsumerProcedure, maxOtherBytes, withConsumerStore(store, consumers.commit)),
		unary(s, carillonv1connect.EventServiceResetEventConsumerProcedure, maxOtherBytes, withConsumerStore(store, consumers.reset)),
		unary(s, carillonv1connect.EventServiceDeleteEventConsumerProcedure, maxOtherBytes, withConsumerStore(store, consumers.delete)),
	}
}
