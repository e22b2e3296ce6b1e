package transport

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/codec"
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

// BenchmarkChecks compares the checks of a request and of a response with the decoding and encoding that they accompany.
func BenchmarkChecks(b *testing.B) {
	req, res := &carillonv1.BatchCreateJobsRequest{}, &carillonv1.ListJobsResponse{}
	for range 1000 {
		schedule := &carillonv1.Schedule{When: &carillonv1.Schedule_Delay{Delay: durationpb.New(time.Hour)}}
		labels := map[string]string{"team": "billing"}
		req.Items = append(req.Items, &carillonv1.CreateJobRequest{
			Job: &carillonv1.JobSpec{Id: "job-123456", Queue: "mail", Payload: make([]byte, 100), Labels: labels, Schedule: schedule},
		})
		res.Jobs = append(res.Jobs, &carillonv1.Job{
			Id: "job-123456", Tenant: "default", Queue: "mail", Labels: labels, Schedule: schedule, Version: 1,
			CreateTime: timestamppb.Now(), UpdateTime: timestamppb.Now(),
		})
	}
	request, _ := req.MarshalVT()
	buffer := make([]byte, 0, 1<<20)
	encode := func(appendTo func([]byte, proto.Message) ([]byte, error)) func() error {
		return func() error {
			_, err := appendTo(buffer, res)
			return err
		}
	}
	for _, c := range []struct {
		name string
		run  func() error
	}{
		{"request/decode", func() error { return codec.Unmarshal(request, &carillonv1.BatchCreateJobsRequest{}) }},
		{"request/check", func() error { return checkEncoded(request, req) }},
		{"response/encode", encode(codec.Append)},
		{"response/encode_and_check", encode(appendResponse)},
		{"response/reflection", encode(proto.MarshalOptions{}.MarshalAppend)},
	} {
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := c.run(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
