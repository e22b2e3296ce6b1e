package rpc

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

// eventReader follows the event stream, and keeps the ids of each job's events.
type eventReader struct {
	req *carillonv1.ReadEventsRequest
	ids map[string][]string
}

// newEventReader returns a reader at the end of the log. An empty job means all.
func (s *splitScene) newEventReader(job string, pageSize int32) *eventReader {
	r := &eventReader{ids: map[string][]string{}, req: &carillonv1.ReadEventsRequest{
		PageSize: pageSize, Filter: &carillonv1.EventFilter{Tenant: limits.DefaultName, JobId: job},
	}}
	r.page(s)
	return r
}

func (r *eventReader) page(s *splitScene) (caughtUp bool) {
	res := must(s.services.events.ReadEvents(s.t.Context(), r.req))
	for _, ev := range res.Events {
		r.ids[ev.JobId] = append(r.ids[ev.JobId], ev.Id)
	}
	r.req.Cursor = res.Cursor
	return res.CaughtUp
}

func (r *eventReader) catchUp(s *splitScene) {
	for range 1000 {
		if r.page(s) {
			return
		}
	}
	s.t.Fatal("the reader does not catch up")
}

func TestEventsKeepTheirIDsAndEachJobsOrderAcrossSplits(t *testing.T) {
	s, jobs := newSplitScene(t), []string{movingJob}
	for i := range 15 {
		jobs = append(jobs, fmt.Sprint("job-", i))
	}
	// The first reader catches up before each split, so it sees the true order.
	current, slow, roaming := s.newEventReader("", 1000), s.newEventReader("", 1), s.newEventReader("", 7)
	late, ofJob := s.newEventReader("", 1000), s.newEventReader(movingJob, 1)
	for _, id := range jobs {
		s.create(&carillonv1.JobSpec{Id: id, Schedule: in(time.Hour)})
	}
	for _, parents := range [][]uint32{{1, 4}, {3}, {6, 2}} { // shard 4 splits before it has any event
		current.catchUp(s)
		s.split(parents...)
		for _, id := range jobs {
			must(s.PauseJob(t.Context(), &carillonv1.PauseJobRequest{Id: id}))
			must(s.ResumeJob(t.Context(), &carillonv1.ResumeJobRequest{Id: id}))
		}
		slow.page(s)
		roaming.page(s)
		roaming.page(s.lagging())
	}
	if current.catchUp(s); len(current.ids) != len(jobs) || len(current.ids[movingJob]) < 7 {
		t.Fatalf("events are missing: %v", current.ids)
	}
	slow.catchUp(s)
	roaming.catchUp(s.lagging())
	if !late.page(s) {
		t.Error("a page with room ended at a fork")
	}
	for name, r := range map[string]*eventReader{"slow": slow, "roaming": roaming, "late": late} {
		if !maps.EqualFunc(r.ids, current.ids, slices.Equal) {
			t.Errorf("the %s reader got %v, want %v", name, r.ids, current.ids)
		}
	}
	if ofJob.catchUp(s); len(ofJob.ids) != 1 || !slices.Equal(ofJob.ids[movingJob], current.ids[movingJob]) {
		t.Errorf("the job's events are %v, want %v", ofJob.ids, current.ids[movingJob])
	}
}

func TestAnUnreadableLogHoldsUpItsBranchesOnlyBeforeTheFork(t *testing.T) {
	s := newSplitScene(t)
	before, after := s.newEventReader("", 100), s.newEventReader("", 100)
	s.create(&carillonv1.JobSpec{Id: movingJob, Schedule: in(time.Hour)})
	s.split(1, 4)
	after.catchUp(s)
	clear(after.ids)
	must(s.PauseJob(t.Context(), &carillonv1.PauseJobRequest{Id: movingJob}))
	s.node.beforeView = func(id uint32) error {
		if id == 3 || id == 5 { // the heirs
			return &shard.Unavailable{Reason: "no quorum"}
		}
		return nil
	}
	if after.page(s); len(after.ids) == 0 {
		t.Error("a reader after the forks got no event")
	}
	_, err := s.services.events.ReadEvents(t.Context(), before.req)
	wantCode(t, err, connect.CodeUnavailable)
}

func TestACursorWithASplitThatNeverHappenedHasExpired(t *testing.T) {
	s := newSplitScene(t)
	s.split(1)
	_, err := newSplitScene(t).services.events.ReadEvents(t.Context(), s.newEventReader("", 1).req)
	wantCode(t, err, connect.CodeOutOfRange)
}

func TestACheckpointStaysValidAndLagsBehindNewLogs(t *testing.T) {
	s, ctx := newSplitScene(t), t.Context()
	log := s.services.events.Log
	older := must(log.Seek(ctx, eventlog.Start{}))
	s.split(1)
	s.create(&carillonv1.JobSpec{Id: movingJob, Schedule: in(time.Hour)})
	cursors := []eventlog.Cursor{older, must(log.Seek(ctx, eventlog.Start{}))}
	s.splitAtView(4)
	if got, want := must(log.Backlogs(ctx, cursors)), []eventlog.Backlog{{OldestMS: startMS}, {}}; !slices.Equal(got, want) {
		t.Errorf("the backlogs are %v, want %v", got, want)
	}
	for _, log := range []*eventlog.Reader{log, s.lagging().services.events.Log} {
		for i, backlog := range must(log.Backlogs(ctx, cursors)) {
			if backlog.Expired || log.IsForeign(ctx, cursors[i]) {
				t.Errorf("cursor %d is rejected", i)
			}
		}
	}
}

func TestWaitingCallsFollowAJobThroughSplits(t *testing.T) {
	for _, isLagging := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newSplitScene(t)
			s.create(&carillonv1.JobSpec{Id: movingJob, Schedule: in(0)})
			s.b.pass(1)
			at, wait := s, 20*time.Second
			if isLagging {
				at = s.lagging()
			}
			reader, began, done := s.newEventReader(movingJob, 100), time.Now(), make(chan bool)
			reader.req.Wait = durationpb.New(wait)
			go func() {
				reader.page(at)
				done <- len(reader.ids) == 1
			}()
			go func() {
				res := must(at.services.activity.WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: movingJob, Wait: durationpb.New(wait)}))
				done <- res.Execution.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
			}()
			for _, parent := range []uint32{1, 4} {
				time.Sleep(time.Second)
				s.split(parent)
			}
			must(s.finish(s.claimAll()[0], &carillonv1.Succeeded{}))
			if first, second := <-done, <-done; !first || !second || time.Since(began) >= wait {
				t.Errorf("after %v, the calls have seen the result: %t, %t", time.Since(began), first, second)
			}
		})
	}
}
