package call

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/warning"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// headerWarnings runs add as the handler of a call, and returns the warnings in the response's headers.
func headerWarnings(t *testing.T, req, res proto.Message, add func(context.Context)) []*carillonv1.Warning {
	c := &Call{Header: http.Header{}}
	add(NewContext(t.Context(), c))
	c.SendWarnings(req, res)
	return warning.Read(c.Header)
}

func TestAWarningAboutStateStaysOutOfABodyThatRetriesMustRepeat(t *testing.T) {
	created, keyed, plain := &carillonv1.CreateJobResponse{}, &carillonv1.Job{}, &carillonv1.Job{}
	for _, c := range []struct {
		req, res proto.Message
		body     interface{ GetWarnings() []*carillonv1.Warning }
		want     int
	}{
		{&carillonv1.CreateJobRequest{}, created, created, 1},
		{&carillonv1.UpdateJobRequest{IdempotencyKey: "k"}, &carillonv1.UpdateJobResponse{Job: keyed}, keyed, 1},
		{&carillonv1.UpdateJobRequest{}, &carillonv1.UpdateJobResponse{Job: plain}, plain, 2},
	} {
		headers := headerWarnings(t, c.req, c.res, func(ctx context.Context) {
			Warn(ctx, "request", "a")
			WarnOfState(ctx, "state", "b")
		})
		if body := c.body.GetWarnings(); len(headers) != 2 || len(body) != c.want || body[0].Code != "request" {
			t.Errorf("%T: headers %v, body %v", c.req, headers, body)
		}
	}
}

func TestWarningsAreLimitedInNumberAndLength(t *testing.T) {
	headers := headerWarnings(t, &carillonv1.GetClockRequest{}, &carillonv1.GetClockResponse{}, func(ctx context.Context) {
		for i := range 2 * (maxWarnings + 1) {
			Warn(ctx, fmt.Sprint(i/2), "%s", strings.Repeat("x", maxWarningBytes+i/2))
		}
	})
	if len(headers) != maxWarnings {
		t.Fatalf("%d warnings", len(headers))
	}
	for i, w := range headers {
		if w.Code != fmt.Sprint(i) || len(w.Message) != maxWarningBytes || strings.HasSuffix(w.Message, "...") != (i > 0) {
			t.Errorf("warning %d: %v", i, w)
		}
	}
}
