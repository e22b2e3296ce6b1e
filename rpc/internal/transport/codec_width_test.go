package transport

import (
	"strings"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAWideListIsRefusedAtAnyDepthBeforeItIsDecoded(t *testing.T) {
	for values, refused := range map[int]bool{2_000_000: false, 2_000_001: true} {
		cron := &carillonv1.Cron{Lines: make([]string, values-1)}
		job := &carillonv1.JobSpec{Schedule: &carillonv1.Schedule{When: &carillonv1.Schedule_Cron{Cron: cron}}}
		binary, err := BinaryCodec{}.Marshal(&carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{{Job: job}}})
		if err != nil {
			t.Fatal(err)
		}
		// The decoder stops at the unknown field, which keeps the accepted case cheap.
		text := []byte(`{"unknown":[","` + strings.Repeat(",0", values-1) + "]}")
		for name, err := range map[string]error{
			"binary": BinaryCodec{}.Unmarshal(binary, &carillonv1.BatchCreateJobsRequest{}),
			"JSON":   jsonCodec{}.Unmarshal(text, &carillonv1.BatchCreateJobsRequest{}),
		} {
			if (err != nil && strings.Contains(err.Error(), "more than 2000000 values")) != refused {
				t.Errorf("%s with %d values: %v", name, values, err)
			}
		}
	}
}
