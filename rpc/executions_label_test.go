package rpc

import (
	"slices"
	"testing"

	"connectrpc.com/connect/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

func TestExecutionsAreListedByTheLabelsOfTheirJobs(t *testing.T) {
	s := newScene(t, 2)
	for id, labels := range map[string]map[string]string{"a": {"team": "x", "env": "prod"}, "b": {"team": "y"}, "c": nil, "reused": nil} {
		must(s.finish(s.claimOne(&carillonv1.JobSpec{Id: id, Labels: labels}), &carillonv1.Succeeded{}))
	}
	must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "reused"}))
	must(s.PutJob(t.Context(), &carillonv1.PutJobRequest{Id: "reused", Job: &carillonv1.JobSpec{Labels: map[string]string{"team": "x"}}}))

	list := func(labels ...string) (jobs []string) {
		req := &carillonv1.ListExecutionsRequest{Label: labels, State: carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED, PageSize: 1}
		for {
			res := must(s.ListExecutions(t.Context(), req))
			for _, e := range res.Executions {
				jobs = append(jobs, e.JobId)
			}
			if req.PageToken = res.NextPageToken; req.PageToken == "" {
				slices.Sort(jobs)
				return jobs
			}
		}
	}
	for _, test := range []struct{ labels, want []string }{
		{nil, []string{"a", "b", "c", "reused"}},
		{[]string{"team"}, []string{"a", "b"}},
		{[]string{"team=x"}, []string{"a"}},
		{[]string{"team=y", "env"}, nil},
		{slices.Repeat([]string{"env"}, limits.MaxLabelFilters), []string{"a"}},
	} {
		if got := list(test.labels...); !slices.Equal(got, test.want) {
			t.Errorf("the labels %q select executions of %q, want %q", test.labels, got, test.want)
		}
	}
	_, err := s.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{Label: slices.Repeat([]string{"env"}, limits.MaxLabelFilters+1)})
	if connect.CodeOf(err) != connect.CodeInvalidArgument {
		t.Errorf("too many labels: %v", err)
	}
}
