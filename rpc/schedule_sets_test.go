package rpc

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/bulk"
)

func shopSet(version uint64, ids ...string) *carillonv1.SyncSchedulesRequest {
	req := &carillonv1.SyncSchedulesRequest{Name: "shop", Version: version}
	for _, id := range ids {
		req.Jobs = append(req.Jobs, &carillonv1.JobSpec{Id: id, Schedule: every(&carillonv1.Every{Interval: durationpb.New(time.Hour)})})
	}
	return req
}

func numberedIDs(n int) (ids []string) {
	for i := range n {
		ids = append(ids, fmt.Sprint("job-", i))
	}
	return ids
}

func scheduleSetEdges() []edge {
	sized := func(name int, version uint64, jobs, others int) *carillonv1.SyncSchedulesRequest {
		req := shopSet(version, numberedIDs(jobs)...)
		req.Name, req.OtherIds, req.ValidateOnly = strings.Repeat("n", name), slices.Repeat([]string{"other"}, others), true
		return req
	}
	sync := (*testServer).SyncSchedules
	return []edge{
		callEdge("name", sync, sized(109, 1, 0, 0), sized(110, 1, 0, 0)),
		callEdge("version", sync, sized(1, 1, 0, 0), sized(1, 0, 0, 0)),
		callEdge("version", sync, sized(1, 1<<53-1, 0, 0), sized(1, 1<<53, 0, 0)),
		callEdge("jobs", sync, sized(1, 1, 10_000, 0), sized(1, 1, 10_001, 0)),
		callEdge("other_ids", sync, sized(1, 1, 0, 100_000), sized(1, 1, 0, 100_001)),
	}
}

// members lists the jobs of all sets, each as its id and its set's version.
func (s *scene) members() string {
	var got []string
	for _, job := range must(s.ListJobs(s.t.Context(), &carillonv1.ListJobsRequest{Label: []string{"carillon/schedule-set"}})).Jobs {
		got = append(got, job.Id+job.Labels["carillon/schedule-version"])
	}
	slices.Sort(got)
	return strings.Join(got, " ")
}

func TestAnUnchangedScheduleSetWritesNoLogEntry(t *testing.T) {
	s, ids := newScene(t, 4), numberedIDs(200)
	must(s.SyncSchedules(t.Context(), shopSet(1, ids...)))
	before := s.b.commands
	if must(s.SyncSchedules(t.Context(), shopSet(1, ids...))); s.b.commands != before {
		t.Errorf("it took %d commands", s.b.commands-before)
	}
}

func TestADryRunOfAScheduleSetChangesNothing(t *testing.T) {
	s := newScene(t, 1)
	must(s.SyncSchedules(t.Context(), shopSet(1, "a")))
	before, dry := s.b.commands, shopSet(2, "b")
	dry.ValidateOnly = true
	if must(s.SyncSchedules(t.Context(), dry)); s.b.commands != before {
		t.Errorf("it took %d commands", s.b.commands-before)
	}
	dry.Jobs[0].Queue = "a b"
	_, err := s.SyncSchedules(t.Context(), dry)
	wantCode(t, err, connect.CodeInvalidArgument)
}

// syncToEnd follows the resume tokens, and returns the number of requests.
func syncToEnd(t *testing.T, service *bulk.Service, req *carillonv1.SyncSchedulesRequest) (requests int) {
	for requests = 1; requests < 100; requests++ {
		if req.ResumeToken = must(service.SyncSchedules(t.Context(), req)).ResumeToken; req.ResumeToken == "" {
			return requests
		}
	}
	t.Fatal("the sync makes no progress")
	return 0
}

func TestASlowScheduleSetIsCheckedAndWrittenOverSeveralRequests(t *testing.T) {
	s, ids := newScene(t, 2), numberedIDs(130)
	s.TimeSlice = 0
	invalid := shopSet(1, ids...)
	invalid.Jobs[129].Queue = "a b"
	for range 2 {
		invalid.ResumeToken = must(s.SyncSchedules(t.Context(), invalid)).ResumeToken
	}
	_, err := s.SyncSchedules(t.Context(), invalid)
	wantCode(t, err, connect.CodeInvalidArgument)
	dry := shopSet(1, ids...)
	dry.ValidateOnly = true
	if n := syncToEnd(t, s.bulkHandlers, dry); n != 3 || s.b.commands != 0 {
		t.Errorf("a dry run takes %d requests, and there are %d commands", n, s.b.commands)
	}
	for _, token := range []string{"write.0", "prune.", "check.130", "check.-1", "x"} {
		dry.ResumeToken = token
		_, err := s.SyncSchedules(t.Context(), dry)
		wantCode(t, err, connect.CodeInvalidArgument)
	}
	if n := syncToEnd(t, s.bulkHandlers, shopSet(1, ids...)); n != 5 || s.b.commands != len(ids)+1 {
		t.Errorf("the sync takes %d requests and %d commands", n, s.b.commands)
	}
}

func TestAnOvertakenSyncThatFailsDeletesTheJobsThatItCreated(t *testing.T) {
	s := newScene(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	overtake := sync.OnceFunc(func() { must(s.SyncSchedules(t.Context(), shopSet(3, "a"))) })
	slow := *s.bulkHandlers
	slow.Call = func(ctx context.Context, req proto.Message, p call.Purpose) call.Outcome {
		put, ok := req.(*carillonv1.PutJobRequest)
		if err := ctx.Err(); err != nil && !ok {
			return call.Outcome{Err: err}
		}
		if !ok || put.ValidateOnly || put.Id == "carillon.schedules.shop" {
			return s.Call(ctx, req, p)
		}
		overtake()
		outcome := s.Call(context.WithoutCancel(ctx), req, p)
		if put.Id == "unconfirmed" {
			cancel()
			return call.Outcome{Err: context.Canceled}
		}
		return outcome
	}
	_, err := slow.SyncSchedules(ctx, shopSet(2, "a", "confirmed", "unconfirmed"))
	if got := s.members(); err == nil || got != "a3" {
		t.Errorf("after the error %v, the set has %s", err, got)
	}
}

func TestALongPruneOfAScheduleSetIsResumed(t *testing.T) {
	s := newScene(t, 2)
	must(s.SyncSchedules(t.Context(), shopSet(1, numberedIDs(1100)...)))
	s.TimeSlice = 0
	if syncToEnd(t, s.bulkHandlers, shopSet(2, "a")) == 1 {
		t.Fatal("one page has pruned the whole set")
	}
	if got := s.members(); got != "a2" {
		t.Errorf("the set has %.100s", got)
	}
}

// syncInParts declares each job in a request of its own.
func syncInParts(t *testing.T, service *bulk.Service, version uint64, ids []string) {
	for _, id := range ids {
		part := shopSet(version, id)
		part.Partial = true
		must(service.SyncSchedules(t.Context(), part))
	}
	last := shopSet(version, ids[0])
	last.OtherIds = ids[1:]
	must(service.SyncSchedules(t.Context(), last))
}

func TestTheNewerScheduleSetWinsWhereverASyncStalls(t *testing.T) {
	declared := map[uint64][]string{2: {"x", "c", "a", "b"}, 3: {"a", "c", "d"}}
	for _, way := range []string{"at once", "in parts", "resumed"} {
		for stalled, other := range map[uint64]uint64{2: 3, 3: 2} {
			for position := int32(1); ; position++ {
				s := newScene(t, 2)
				must(s.SyncSchedules(t.Context(), shopSet(1, "a", "b", "d")))
				var calls atomic.Int32
				slow := &bulk.Service{TimeSlice: time.Hour, Reserve: s.Reserve}
				slow.Call = func(ctx context.Context, req proto.Message, p call.Purpose) call.Outcome {
					if calls.Add(1) == position {
						must(s.SyncSchedules(t.Context(), shopSet(other, declared[other]...)))
					}
					return s.Call(ctx, req, p)
				}
				if way == "resumed" { // one job in each request
					slow.TimeSlice, slow.Reserve = 0, func(context.Context, int, int) bool { return false }
				}
				if way == "in parts" {
					syncInParts(t, slow, stalled, declared[stalled])
				} else {
					syncToEnd(t, slow, shopSet(stalled, declared[stalled]...))
				}
				if calls.Load() < position {
					break
				}
				if got := s.members(); got != "a3 c3 d3" {
					t.Errorf("version %d stalled at call %d (%s): the set has %s", stalled, position, way, got)
				}
			}
		}
	}
}

func TestTheJobsOfAScheduleSetAreGuardedLikeRequests(t *testing.T) {
	g := newGuardedScene(t)
	sync := func(caller string, version, status int, queues ...string) string {
		var jobs []string
		for _, queue := range queues {
			jobs = append(jobs, fmt.Sprintf(`{"id": %q, "queue": %[1]q, "payloadText": "x", "schedule": {"every": {"interval": "60s"}}}`, queue))
		}
		g.records, g.charged["acme"] = nil, 0
		body := fmt.Sprintf(`{"tenant": "acme", "version": %d, "jobs": [%s]}`, version, strings.Join(jobs, ","))
		return g.as(caller, "POST /v1/schedule-sets/shop/sync", body, status)
	}
	sync("viewer", 1, 403, "mail1")
	if body := sync("producer", 1, 403, "mail1", "billing"); !strings.Contains(body, `job \"billing\"`) || g.b.commands > 0 {
		t.Errorf("a job in another queue gives %s after %d commands", body, g.b.commands)
	}
	if sync("producer", 1, 200, "mail1", "mail2", "mail3"); len(g.records) > 0 || g.charged["acme"] != 3 {
		t.Errorf("a producer's three jobs count as %d calls, and leave the records %q", g.charged["acme"], g.records)
	}
	sync("admin", 2, 200, "mail1", "mail2")
	slices.Sort(g.records)
	want := []string{
		"admin 1 DeleteJob job/acme/mail3 ok", "admin 1 PutJob job/acme/carillon.schedules.shop ok",
		"admin 1 PutJob job/acme/mail1 ok", "admin 1 PutJob job/acme/mail2 ok",
	}
	if !slices.Equal(g.records, want) {
		t.Errorf("an admin leaves the records %q", g.records)
	}
}
