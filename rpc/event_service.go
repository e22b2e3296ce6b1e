package rpc

import (
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// consumerKind starts the audit target of a named consumer.
const consumerKind = "event-consumer"

// eventMethods lists the methods of EventService.
func (s *server) eventMethods(b Backend, opts Options) []*method {
	log, store := s.services.events, opts.Consumers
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
