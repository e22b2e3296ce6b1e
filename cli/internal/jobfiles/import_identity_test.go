package jobfiles

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAJobWithAnEndDateKeepsTheIdentityOfEarlierImports(t *testing.T) {
	endingAt := func(end time.Time) *carillonv1.JobSpec {
		cron := &carillonv1.Cron{Lines: []string{"0 12 * * *"}, End: timestamppb.New(end)}
		return &carillonv1.JobSpec{Schedule: &carillonv1.Schedule{When: &carillonv1.Schedule_Cron{Cron: cron}}}
	}
	midnight := time.Date(2030, 12, 17, 0, 0, 0, 0, time.UTC)
	wholeDay := midnight.Add(24*time.Hour - time.Millisecond)
	job := endingAt(wholeDay)
	if got := identityOf(job); !proto.Equal(got, endingAt(midnight)) || !proto.Equal(job, endingAt(wholeDay)) {
		t.Errorf("the identity is %v, and the job %v", got, job)
	}
}
