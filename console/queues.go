package console

import (
	"cmp"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const queuesPerPage = 100

var queueLimits = []limitField{
	{Name: "concurrency", Label: "Concurrency", Help: "How many executions may run at once, across the cluster."},
	{Name: "start_rate", Label: "Rate", Help: "How often attempts may start, including retries. For example 100/s or 5/10 min."},
	{Name: "key_concurrency", Label: "Concurrency per fairness key", Help: "Applies in each shard, unless key limits are exact."},
	{Name: "key_start_rate", Label: "Rate per fairness key", Help: "Applies in the same way. Executions without a key are exempt."},
	{Name: "exact_key_limits", Label: "Exact key limits", Default: "No", IsSwitch: true,
		Help: "Keeps the new jobs of each fairness key in one shard, and refuses those whose own IDs lack the key's {tag}. Existing jobs do not move."},
}

// queueRow is a queue with what is known about its workers.
type queueRow struct {
	*v1.Queue
	// Workers is the number of the queue's workers that are in contact.
	Workers int
	// IsUnserved means that executions are ready and no worker is there to take them.
	IsUnserved bool
	State      badge
}

// newQueueRow finds the state of a queue. Its backlog is nil if the visitor may not read the jobs of every tenant in it.
func newQueueRow(q *v1.Queue, workers workerList) queueRow {
	row, b := queueRow{Queue: q, Workers: workers.inContact[q.Name]}, q.Backlog
	row.IsUnserved = len(statename.Unserved([]*v1.Queue{q}, workers.all)) > 0
	switch {
	case q.Paused:
		row.State = badge{Label: "Paused", Tone: "warn"}
	case row.IsUnserved:
		row.State = badge{Label: "No workers", Tone: "bad"}
	case b.GetStalledSequences() > 0:
		row.State = badge{Label: "Stalled sequence", Tone: "bad"}
	case q.Draining:
		row.State = badge{Label: "Draining", Tone: "violet"}
	case q.Concurrency > 0 && b.GetReady() > 0 && b.GetRunning() >= uint64(q.Concurrency):
		row.State = badge{Label: "At its limit", Tone: "accent"}
	case b.GetBlocked() > 0 && b.Ready+b.Running+b.Retrying == 0:
		row.State = badge{Label: "Blocked", Tone: "accent"}
	case b != nil && b.Ready+b.Running+b.Retrying == 0:
		row.State = badge{Label: "Idle", Tone: "neutral"}
	default:
		row.State = badge{Label: "Active", Tone: "good"}
	}
	return row
}

// Limits summarizes the limits that are set.
func (q queueRow) Limits() string {
	var set []string
	for i, unit := range []string{" at once", "", " at once per key", " per key"} {
		if text := queueLimits[i].text(q.Queue); text != "" {
			set = append(set, text+unit)
		}
	}
	if q.ExactKeyLimits {
		set = append(set, "exact key limits")
	}
	return strings.Join(set, ", ")
}

// queueList is the data of the page "queues".
type queueList struct {
	Queues    []queueRow
	Unserved  []*v1.Queue
	Workers   workerList
	NextToken string
	// IsCapped means that some counts are lower bounds, and HasHiddenCounts that some queues have none.
	IsCapped, HasHiddenCounts bool
}

func queuesPage(r *request) error {
	res, err := call(r, r.api.Queues.ListQueues, &v1.ListQueuesRequest{AllStates: true, PageSize: queuesPerPage, PageToken: r.value(pageTokenField)})
	if err != nil {
		return err
	}
	list, queues := queueList{Workers: listWorkers(r, ""), NextToken: res.NextPageToken, IsCapped: res.Incomplete}, res.Queues
	if r.value(pageTokenField) == "" && res.NextPageToken == "" && !res.Incomplete {
		queues = withIdleQueues(r, queues, list.Workers)
	}
	for _, q := range queues {
		row := newQueueRow(q, list.Workers)
		if list.Queues = append(list.Queues, row); row.IsUnserved {
			list.Unserved = append(list.Unserved, q)
		}
		list.IsCapped, list.HasHiddenCounts = list.IsCapped || q.Backlog.GetReadyIsMore(), list.HasHiddenCounts || q.Backlog == nil
	}
	return r.render("queues", "Queues", list)
}

// withIdleQueues adds the queues that only have workers to a complete list, as far as they fit on the page. Otherwise a healthy queue
// without settings would appear and disappear with each execution.
func withIdleQueues(r *request, queues []*v1.Queue, workers workerList) []*v1.Queue {
	for _, name := range workers.queueNames() {
		i, found := slices.BinarySearchFunc(queues, name, func(q *v1.Queue, name string) int { return cmp.Compare(q.Name, name) })
		if !found && len(queues) < queuesPerPage {
			queues = slices.Insert(queues, i, emptyQueue(r, name))
		}
	}
	return queues
}

func emptyQueue(r *request, name string) *v1.Queue {
	q := &v1.Queue{Name: name}
	if r.can(access.Read, access.All, name) {
		q.Backlog = &v1.QueueBacklog{}
	}
	return q
}

// queueView is the data of the page "queue".
type queueView struct {
	Queue      queueRow
	Pause      pauseControls
	Workers    workerList
	Settings   []fact
	Throughput throughput
	CanOperate bool
	// Demand is nil if it could not be read.
	Demand *v1.GetQueueDemandResponse
	// IsUnused means that neither settings nor executions were found.
	IsUnused bool
	// Blocking are some of the tenant's dead letters that block jobs.
	Blocking []*v1.Execution
}

func queuePage(r *request) error {
	name := r.value("name")
	res, err := call(r, r.api.Queues.GetQueue, &v1.GetQueueRequest{Name: name, WithCounts: true})
	q, isUnused := res.GetQueue(), connect.CodeOf(err) == connect.CodeNotFound
	if isUnused {
		q = emptyQueue(r, name)
	} else if err != nil {
		return err
	}
	var demand *v1.GetQueueDemandResponse
	if q.Backlog != nil {
		demand, _ = call(r, r.api.Scaling.GetQueueDemand, &v1.GetQueueDemandRequest{Name: name}) // the page is useful without it
	}
	workers := listWorkers(r, name)
	return r.render("queue", "Queue "+name, queueView{
		Queue: newQueueRow(q, workers), Pause: pauseControls{"queue", q}, Workers: workers, Settings: queueSettings(q),
		Throughput: throughputCharts(r, "", name), CanOperate: r.can(access.Operate, access.All, name),
		IsUnused: isUnused && len(workers.Workers) == 0, Demand: demand, Blocking: blockingDeadLetters(r, q),
	})
}

// queueSettings describes the limits, and the other settings that are not at their default.
func queueSettings(q *v1.Queue) []fact {
	facts := limitFacts(queueLimits, q)
	add := func(isSet bool, name, value string) {
		if isSet {
			facts = append(facts, fact{name, value})
		}
	}
	if q.Retry != nil {
		facts = append(facts, retryFacts(q.Retry)...)
		add(q.Retry.MaxElapsed != nil, "Time limit for all attempts", formatDuration(q.Retry.MaxElapsed.AsDuration()))
	}
	add(q.AttemptTimeout != nil, "Attempt timeout", formatDuration(q.AttemptTimeout.AsDuration()))
	add(q.ShedAfter != nil, "Rejects new jobs", "Once an execution has been ready for "+formatDuration(q.ShedAfter.AsDuration()))
	add(q.PriorityShares.GetStrict(), "Priorities", "Highest first")
	add(len(q.PriorityShares.GetWeights()) > 0, "Priorities", "Custom weights")
	add(q.Retention != nil, "Keeps finished executions", formatDuration(q.Retention.AsDuration()))
	add(q.DeadRetention != nil, "Keeps dead letters", formatDuration(q.DeadRetention.AsDuration()))
	return facts
}

func queueStore(r *request) settingsStore {
	name := r.value("name")
	return settingsStore{
		noun:  "queue",
		empty: func() proto.Message { return &v1.Queue{Name: name} },
		get: func() (proto.Message, error) {
			res, err := call(r, r.api.Queues.GetQueue, &v1.GetQueueRequest{Name: name})
			return res.GetQueue(), err
		},
		create: func(settings proto.Message) error {
			_, err := call(r, r.api.Queues.CreateQueue, &v1.CreateQueueRequest{Queue: settings.(*v1.Queue)})
			return err
		},
		update: func(settings proto.Message, fields []string, version uint64) error {
			req := &v1.UpdateQueueRequest{Name: name, Queue: &v1.QueuePatch{}, UpdateMask: &fieldmaskpb.FieldMask{Paths: fields}, ExpectedVersion: version}
			copySettings(req.Queue, settings, fields)
			_, err := call(r, r.api.Queues.UpdateQueue, req)
			return err
		},
	}
}

func pauseQueue(r *request) error      { return queueStore(r).pause(r) }
func resumeQueue(r *request) error     { return queueStore(r).resume(r) }
func saveQueueLimits(r *request) error { return queueStore(r).saveLimits(r, queueLimits) }

func queueLimitsPage(r *request) error {
	return queueStore(r).limitsPage(r, queueLimits, r.can(access.Operate, access.All, r.value("name")))
}
