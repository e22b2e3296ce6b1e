package paging

import (
	"context"
	"errors"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestEachRangeFollowsTheTokensFromTheRequestsOwn(t *testing.T) {
	pages := map[string]*carillonv1.ListJobsResponse{
		"":      {Jobs: []*carillonv1.Job{{Id: "a"}, {Id: "b"}}, NextPageToken: "empty"},
		"empty": {NextPageToken: "last"},
		"last":  {Jobs: []*carillonv1.Job{{Id: "c"}}},
		"fails": {Jobs: []*carillonv1.Job{{Id: "d"}}, NextPageToken: "unknown"},
	}
	read := func(_ context.Context, req *carillonv1.ListJobsRequest) (*carillonv1.ListJobsResponse, error) {
		if page := pages[req.PageToken]; page != nil {
			return page, nil
		}
		return nil, errors.New("!")
	}
	for want, req := range map[string]*carillonv1.ListJobsRequest{"abc": nil, "c": {PageToken: "empty"}, "d!": {PageToken: "fails"}} {
		token := req.GetPageToken()
		jobs := Items(Pages(t.Context(), read, req), (*carillonv1.ListJobsResponse).GetJobs)
		for range 2 {
			got := ""
			for job, err := range jobs {
				got += job.GetId()
				if err != nil {
					got += err.Error()
				}
			}
			if got != want || req.GetPageToken() != token {
				t.Errorf("from %q: got %q, want %q; the request's token is now %q", token, got, want, req.GetPageToken())
			}
		}
	}
}
