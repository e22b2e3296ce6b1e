package console

import (
	"maps"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const jobChangesPerPage = 100

var jobChangesInWords = map[v1.EventType]string{
	v1.EventType_EVENT_TYPE_JOB_CREATED:   "Created",
	v1.EventType_EVENT_TYPE_JOB_UPDATED:   "Edited",
	v1.EventType_EVENT_TYPE_JOB_PAUSED:    "Paused",
	v1.EventType_EVENT_TYPE_JOB_RESUMED:   "Resumed",
	v1.EventType_EVENT_TYPE_JOB_DELETED:   "Deleted",
	v1.EventType_EVENT_TYPE_JOB_EXHAUSTED: "Reached the end of its schedule",
	v1.EventType_EVENT_TYPE_JOB_PARKED:    "Held back by a pause of its queue or tenant, or by a pause rule",
	v1.EventType_EVENT_TYPE_JOB_RELEASED:  "No longer held back by a pause",
}

// jobChanges is a page of the events that changed a job, oldest first.
type jobChanges struct {
	Rows []jobChange
	// Cursor continues the search. It is empty at the end of the log.
	Cursor string
}

type jobChange struct {
	*v1.Event
	What string
}

// loadJobChanges searches the event log, which has no index by job, from its start or from the duration "since" ago.
func loadJobChanges(r *request, id string) (*jobChanges, error) {
	req := &v1.ReadEventsRequest{
		Filter:   &v1.EventFilter{Tenant: r.tenant, JobId: id, Types: slices.Collect(maps.Keys(jobChangesInWords))},
		PageSize: jobChangesPerPage, Cursor: r.value(pageTokenField),
	}
	if req.Cursor == "" {
		req.Start = &v1.EventStart{Oldest: true}
		if text := r.value("since"); text != "" {
			since, err := time.ParseDuration(text)
			if err != nil || since <= 0 {
				return nil, badInput(`"since" in the address must be a duration such as 6h`)
			}
			req.Start = &v1.EventStart{Time: timestamppb.New(r.now.Add(-since))}
		}
	}
	res, err := call(r, r.api.Events.ReadEvents, req)
	if connect.CodeOf(err) == connect.CodeOutOfRange { // retention has passed the start
		req.Cursor, req.Start = "", &v1.EventStart{Oldest: true}
		res, err = call(r, r.api.Events.ReadEvents, req)
	}
	if err != nil {
		return nil, err
	}
	changes := &jobChanges{}
	for _, event := range res.Events {
		changes.Rows = append(changes.Rows, jobChange{event, jobChangesInWords[event.Type]})
	}
	if !res.CaughtUp {
		changes.Cursor = res.Cursor
	}
	return changes, nil
}
