package console

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestTheLoadNamesItsPeakOnTheVisitorsClock(t *testing.T) {
	zone, err := cron.LoadZone("Asia/Kolkata")
	if err != nil {
		t.Fatal(err)
	}
	start := time.Date(2030, 1, 7, 9, 0, 0, 0, time.UTC)
	at := func(minutes time.Duration) *timestamppb.Timestamp {
		return timestamppb.New(start.Add(minutes * time.Minute))
	}
	for _, c := range []struct {
		accuracy      v1.LoadAccuracy
		peak          uint64
		words, caveat string
	}{
		{v1.LoadAccuracy_LOAD_ACCURACY_EXACT, 40, "with 40 runs.", ""},
		{v1.LoadAccuracy_LOAD_ACCURACY_EXACT, 1200, "with 1,200 runs. That is 120 times the average.", ""},
		{v1.LoadAccuracy_LOAD_ACCURACY_ESTIMATED, 40, "with about 40 runs.", "estimated from 3 of 16 shards"},
		{v1.LoadAccuracy_LOAD_ACCURACY_PARTIAL, 40, "with about 40 runs.", "probably too low"},
	} {
		load := describeLoad(&v1.GetUpcomingLoadResponse{
			Accuracy: c.accuracy, CountedShards: 3, TotalShards: 16, CountTime: at(0), BucketWidth: durationpb.New(time.Hour),
			Buckets: []*v1.LoadBucket{
				{StartTime: at(0), OneShot: 600, PeakMinute: at(7), PeakMinuteRuns: 12},
				{StartTime: at(60), Recurring: 1200, PeakMinute: at(65), PeakMinuteRuns: c.peak},
				{StartTime: at(120)},
			},
		}, start, zone)
		if want := "The busiest minute is Mon 7 Jan at 15:35, " + c.words; load.PeakWords != want {
			t.Errorf("got %q, want %q", load.PeakWords, want)
		}
		if !strings.Contains(load.Caveat, c.caveat) || (load.Caveat == "") != (c.caveat == "") {
			t.Errorf("%v has the caveat %q", c.accuracy, load.Caveat)
		}
		if peaks := load.Charts[1].Series[0].Values; !slices.Equal(peaks, []float64{12, float64(c.peak), 0}) || load.Total != 1800 {
			t.Errorf("the peaks are %v and the total is %d", peaks, load.Total)
		}
	}
}
