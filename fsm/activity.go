package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// ActivityKind says what an Activity reports.
type ActivityKind uint8

const (
	// FirstAttemptStarted is the first start of an execution that was not backfilled. MS is its lateness.
	FirstAttemptStarted ActivityKind = iota
	// OtherAttemptStarted is any other start.
	OtherAttemptStarted
	// AttemptEnded is the end of an attempt. MS is its duration, and Outcome is set.
	AttemptEnded
	// DeadLettered means that an execution became a dead letter.
	DeadLettered
)

// Activity is something that happened to an execution, for statistics by tenant and queue. The names may share memory with a
// row, so they must be cloned to be kept.
type Activity struct {
	Tenant, Queue string
	MS            int64
	Outcome       storagev1.Outcome
	Kind          ActivityKind
}

// report adds an activity of e to the entry's effects.
func (a *apply) report(e *storagev1.Execution, activity Activity) {
	activity.Tenant, activity.Queue = e.Tenant, e.Template.GetQueue()
	a.effects.Activities = append(a.effects.Activities, activity)
}
