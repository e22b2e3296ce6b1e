package rpc

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// wantBoundedPages follows the pages of a call, and checks their sizes and that their list has each of n items once.
func (s *scene) wantBoundedPages(req proto.Message, list protoreflect.Name, n int) {
	s.t.Helper()
	method, listed, seen := methodOf(req), 0, map[string]bool{}
	for more := true; more; {
		w, res := httptest.NewRecorder(), typeOf(method.Output().FullName()).New()
		post(s, w, method, must(proto.Marshal(req)))
		if w.Code != 200 || w.Body.Len() > limits.MaxPageBytes {
			s.t.Fatalf("%s: status %d with %d bytes: %.100q", method.Name(), w.Code, w.Body.Len(), w.Body)
		}
		must(0, proto.Unmarshal(w.Body.Bytes(), res.Interface()))
		items := res.Get(method.Output().Fields().ByName(list)).List()
		for i := range items.Len() {
			listed++
			seen[items.Get(i).Message().Interface().(interface{ GetId() string }).GetId()] = true
		}
		token := res.Get(method.Output().Fields().ByName("next_page_token"))
		req.ProtoReflect().Set(method.Input().Fields().ByName("page_token"), token)
		more = token.String() != ""
	}
	if listed != n || len(seen) != n || s.memoryInUse() != 0 {
		s.t.Errorf("%s listed %d items, of which %d differ, and left %d bytes charged", method.Name(), listed, len(seen), s.memoryInUse())
	}
}

func TestLargeResultsShortenAPageOfItems(t *testing.T) {
	const items = 100
	s := newScene(t, 1)
	steps := append(fanOuts(1, items), &carillonv1.Step{Name: "sum", After: []string{"each0"}})
	list := s.claimOne(&carillonv1.JobSpec{Steps: steps})
	must(s.finish(list, &carillonv1.Succeeded{Result: []byte("[" + strings.Repeat("0,", items-1) + "0]")}))
	for _, item := range s.claimAll() {
		must(s.finish(item, &carillonv1.Succeeded{Result: make([]byte, 50_000)}))
	}
	sum := s.claimAll()[0]
	s.wantBoundedPages(&carillonv1.ListItemsRequest{Id: sum.ExecutionId, LeaseToken: sum.LeaseToken, Step: "each0"}, "executions", items)
	s.wantBoundedPages(&carillonv1.ListStepsRequest{Id: sum.ExecutionId, Step: "each0"}, "executions", items)
}

func TestLargeJobsShortenAPage(t *testing.T) {
	const jobs = 40
	for _, shards := range []int{1, 8} {
		s := newScene(t, shards)
		for i := range jobs {
			steps := []*carillonv1.Step{{Name: "a", Payload: make([]byte, 250<<10)}}
			s.create(&carillonv1.JobSpec{Id: fmt.Sprint(i), Schedule: in(time.Hour), Payload: make([]byte, 250<<10), Steps: steps})
		}
		s.wantBoundedPages(&carillonv1.ListJobsRequest{}, "jobs", jobs)
		s.wantBoundedPages(&carillonv1.ListJobsRequest{NewestFirst: true}, "jobs", jobs)
		s.wantBoundedPages(&carillonv1.ListExecutionsRequest{Payloads: true}, "executions", jobs)
	}
}

// stalledReader is the response of a caller that reads nothing until resume is closed.
type stalledReader struct {
	*httptest.ResponseRecorder
	unread *atomic.Int64
	resume <-chan struct{}
}

func (r stalledReader) Write(b []byte) (int, error) {
	r.unread.Add(int64(len(b)))
	<-r.resume
	return len(b), nil
}

func TestConcurrentReadsOfAFullJournalShareTheMemoryBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, 1)
		lease := s.claimOne(&carillonv1.JobSpec{})
		for i := range 32 {
			s.recordEntries(lease, fmt.Sprintf(`"name":"%d","run":{"resultText":"%s"}`, i, strings.Repeat("x", 250_000)))
		}
		var readers sync.WaitGroup
		var unread atomic.Int64
		resume := make(chan struct{})
		read := func(req proto.Message) {
			readers.Go(func() {
				w := stalledReader{httptest.NewRecorder(), &unread, resume}
				post(s, w, methodOf(req), must(proto.Marshal(req)))
				if w.Code != 200 {
					t.Errorf("a reader got status %d", w.Code)
				}
			})
		}
		for range 64 {
			read(&carillonv1.GetJournalRequest{Id: lease.ExecutionId})
		}
		synctest.Wait()
		sending := unread.Load()
		if used := s.memoryInUse(); sending == 0 || sending > used || used > limits.MaxInflightBytes/2+1<<20 {
			t.Errorf("%d bytes are being sent, and %d are charged", sending, used)
		}

		read(&carillonv1.LoadJournalRequest{Id: lease.ExecutionId, LeaseToken: lease.LeaseToken})
		synctest.Wait()
		if unread.Load() == sending {
			t.Error("the readers keep a worker from loading its journal")
		}
		w, create := httptest.NewRecorder(), &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{}}
		post(s, w, methodOf(create), must(proto.Marshal(create)))
		if w.Code != 200 {
			t.Errorf("a create got %s", w.Body)
		}

		close(resume)
		readers.Wait()
		if used := s.memoryInUse(); used != 0 {
			t.Errorf("%d bytes stay charged", used)
		}
	})
}

// busyCaller is a request that cannot be interrupted.
type busyCaller struct{}

func (busyCaller) Interrupt(time.Duration) bool { return false }

func TestAWaitForAJournalLeavesTheReserveToHeartbeats(t *testing.T) {
	s := newScene(t, 1)
	lease := s.claimOne(&carillonv1.JobSpec{})
	s.inflight.Resize(&call.Charge{Caller: busyCaller{}}, limits.MaxInflightBytes, call.TierOrdinary)
	for req, want := range map[proto.Message]int{
		&carillonv1.AwaitJournalRequest{Id: lease.ExecutionId, LeaseToken: lease.LeaseToken, Names: []string{"x"}}: 429,
		&carillonv1.HeartbeatExecutionRequest{Id: lease.ExecutionId, LeaseToken: lease.LeaseToken}:                 200,
	} {
		w := httptest.NewRecorder()
		post(s, w, methodOf(req), must(proto.Marshal(req)))
		if w.Code != want {
			t.Errorf("%T: status %d, want %d", req, w.Code, want)
		}
	}
}
