package rpc

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
)

// passAndSweep moves the clock and removes everything that has expired.
func (s *scene) passAndSweep(d time.Duration) {
	s.b.pass(d.Milliseconds())
	for _, sh := range s.b.shards {
		must(s.b.Do(s.t.Context(), sh.id, &storagev1.Command{Housekeep: &storagev1.Housekeep{Limit: 1000}}))
	}
}

func isDeadlineRefusal(err error) bool {
	return err != nil && apierror.Item(err).Code == "failed_precondition" && apierror.Item(err).Field == "create_before"
}

func TestAReceiptLastsADayAndALaterRetryCreatesNothing(t *testing.T) {
	remove := func(s *scene, id string) { must(s.DeleteJob(s.t.Context(), &carillonv1.DeleteJobRequest{Id: id})) }
	fates := map[string]func(s *scene, id string){
		"finished": func(s *scene, _ string) { must(s.finish(s.startDueKeyed(), &carillonv1.Succeeded{})) },
		"deleted":  remove,
		"purged": func(s *scene, _ string) {
			lease := s.startDueKeyed()
			must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
			must(s.PurgeDeadLetters(s.t.Context(), &carillonv1.PurgeDeadLettersRequest{ExecutionIds: []string{lease.ExecutionId}}))
		},
		"id reused": func(s *scene, id string) {
			for range 2 {
				remove(s, id)
				s.create(&carillonv1.JobSpec{Id: id, Payload: []byte("another job")})
			}
			remove(s, id)
		},
	}
	for kind, spec := range map[string]*carillonv1.JobSpec{
		"derived id": {}, "own id": {Id: "a"}, "unique key": {UniqueKey: "k"}, "debounce key": {DebounceKey: "k"},
	} {
		for name, fate := range fates {
			t.Run(kind+"/"+name, func(t *testing.T) {
				s := newKeyScene(t, 1)
				spec.Retention = durationpb.New(time.Minute)
				start := time.UnixMilli(s.b.now)
				req := &carillonv1.CreateJobRequest{Job: spec, IdempotencyKey: "row-1", CreateBefore: timestamppb.New(start.Add(23 * time.Hour))}
				first := must(s.CreateJob(t.Context(), req))
				fate(s, first.Id)
				s.passAndSweep(2 * time.Hour)
				s.passAndSweep(start.Add(24*time.Hour - time.Millisecond).Sub(time.UnixMilli(s.b.now)))
				if again, err := s.CreateJob(t.Context(), req); err != nil || !proto.Equal(again, first) {
					t.Fatalf("within a day, the retry got %v, %v; want %v", again, err, first)
				}
				s.passAndSweep(48 * time.Hour)
				if _, err := s.CreateJob(t.Context(), req); !isDeadlineRefusal(err) || s.storedJobs() != 0 {
					t.Errorf("after three days, the retry got %v and left %d jobs", err, s.storedJobs())
				}
			})
		}
	}
}

func TestALateDebounceReplacesNothing(t *testing.T) {
	s := newKeyScene(t, 1)
	id := s.create(debounced("old")).Id
	req := &carillonv1.CreateJobRequest{Job: debounced("new"), IdempotencyKey: "k", CreateBefore: timestamppb.New(time.UnixMilli(s.b.now))}
	if _, err := s.CreateJob(t.Context(), req); !isDeadlineRefusal(err) || string(s.job(id).Payload) != "old" {
		t.Fatalf("at the deadline, the create returned %v and left %v", err, s.job(id))
	}
	req.CreateBefore = timestamppb.New(time.UnixMilli(s.b.now + 1))
	first := must(s.CreateJob(t.Context(), req))
	req.CreateBefore = nil
	if again := must(s.CreateJob(t.Context(), req)); !proto.Equal(again, first) || string(s.job(id).Payload) != "new" {
		t.Errorf("just in time, the create returned %v, and its retry without a deadline %v", first, again)
	}
}
