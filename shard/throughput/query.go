package throughput

import (
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// resolution is a step, and the longest window that is reported in such steps.
type resolution struct{ step, window time.Duration }

// resolutions are ordered from fine to coarse. Each step is a multiple of the first.
var resolutions = [...]resolution{{FinestStep, 15 * time.Minute}, {time.Minute, 3 * time.Hour}, {15 * time.Minute, MaxWindow}}

const (
	// FinestStep is the shortest interval that is recorded. The backlog should be sampled once in each.
	FinestStep = 5 * time.Second
	// MaxWindow is how far back a History reaches.
	MaxWindow = 24 * time.Hour
)

// Query selects activity. It names its intervals exactly, so that the reports of nodes with different clocks line up.
type Query struct {
	// Tenant and Queue are empty to select all that Reader may read.
	Tenant, Queue string
	Reader        *access.Principal
	// There are Points intervals of length StepMS, the first of which starts at FromMS.
	FromMS, StepMS int64
	Points         int
}

// Cover sets the query's intervals to those of a window, at most MaxWindow long, whose last interval includes nowMS.
func (q *Query) Cover(window time.Duration, nowMS int64) {
	for _, r := range resolutions {
		if window <= r.window {
			q.StepMS, q.Points = r.step.Milliseconds(), int((window+r.step-1)/r.step)
			q.FromMS = (nowMS/q.StepMS - int64(q.Points) + 1) * q.StepMS
			return
		}
	}
}

func (q *Query) selects(s Source) bool {
	return (q.Tenant == "" || q.Tenant == s.Tenant) && (q.Queue == "" || q.Queue == s.Queue) &&
		q.Reader.Allows(access.Read, s.Tenant, s.Queue)
}

func (q *Query) selectsAll() bool {
	return q.Tenant == "" && q.Queue == "" && q.Reader.Allows(access.Read, access.All, access.All)
}

// Report is one node's response to a Query.
type Report struct {
	Node string
	// Missing means that the node did not respond, or cannot report. Only Node is set then.
	Missing bool
	// Incomplete means that activity which the query may select was recorded without its tenant and queue.
	Incomplete bool
	// SinceMS is when the node began to record.
	SinceMS int64
	// Points has one element for each interval of the query.
	Points []Point
}
