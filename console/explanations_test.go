package console

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	api "github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

type failingActivity struct {
	api.ActivityServiceClient
	code connect.Code
}

func (a failingActivity) ExplainJob(context.Context, *v1.ExplainJobRequest) (*v1.ExplainJobResponse, error) {
	return nil, connect.NewError(a.code, "too many requests")
}

func TestAFailedExplanationIsReportedUnlessItIsExpected(t *testing.T) {
	for code, isShown := range map[connect.Code]bool{
		connect.CodeResourceExhausted: true, connect.CodePermissionDenied: false,
	} {
		r := &request{ctx: t.Context(), caller: &caller{origin: new(http.Request)}, api: &clients{Activity: failingActivity{code: code}}}
		got := r.explain("a", "")
		if (len(got) > 0) != isShown || isShown && !strings.Contains(got[0].Message, "is unavailable. Too many requests") {
			t.Errorf("%s: %v", code, got)
		}
	}
}
