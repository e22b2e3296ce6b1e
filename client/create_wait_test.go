package client_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testrpc"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// creatingNode is a transport to a node that creates the job of a slowJob.
type creatingNode struct {
	slowJob
	// With rollsBack, the response to the first create is lost, and the node then has revision 4.
	rollsBack bool

	revision uint32
	creates  []*carillonv1.CreateJobRequest
	methods  []string
}

func (n *creatingNode) create(ctx context.Context, req *carillonv1.CreateJobRequest) (*carillonv1.CreateJobResponse, error) {
	n.creates = append(n.creates, req)
	if n.rollsBack && len(n.creates) == 1 {
		n.revision = 4
		return nil, connect.NewError(connect.CodeUnavailable, "lost")
	}
	res := &carillonv1.CreateJobResponse{Id: req.Job.Id, Incarnation: 1}
	if req.Wait != nil {
		res.Execution, _ = n.poll(ctx, "", req.Wait.AsDuration())
		res.Finished = new(res.Execution.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
	}
	return res, nil
}

func (n *creatingNode) Do(r *http.Request) (*http.Response, error) {
	var handler http.Handler
	switch r.URL.Path {
	case carillonv1connect.ClusterServiceGetClockProcedure:
		handler = testrpc.Unary(r.URL.Path,
			func(context.Context, *carillonv1.GetClockRequest) (*carillonv1.GetClockResponse, error) {
				return &carillonv1.GetClockResponse{ApiRevision: n.revision}, nil
			})
	case carillonv1connect.JobServiceCreateJobProcedure:
		n.methods = append(n.methods, path.Base(r.URL.Path))
		handler = testrpc.Unary(r.URL.Path, n.create)
	case carillonv1connect.ActivityServiceWaitJobProcedure:
		n.methods = append(n.methods, path.Base(r.URL.Path))
		return n.slowJob.Do(r)
	default:
		handler = http.NotFoundHandler()
	}
	w := httptest.NewRecorder()
	handler.ServeHTTP(w, r)
	return w.Result(), nil
}

// withCreatingNode runs test in a bubble, with a client of a node whose job takes the given time.
func withCreatingNode(t *testing.T, revision uint32, takes time.Duration, test func(*testing.T, *creatingNode, *client.Client)) {
	synctest.Test(t, func(t *testing.T) {
		n := &creatingNode{slowJob: slowJob{endsAt: time.Now().Add(takes)}, revision: revision}
		c, err := client.New("n1:1", client.WithTransport(n))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		test(t, n, c)
	})
}

var ping = client.Kind[struct{}, struct{}]{Name: "ping"}

func TestCreateAndWaitTakesOneRequestIfTheServerAndTheJobAllow(t *testing.T) {
	for _, c := range []struct {
		revision uint32
		takes    time.Duration
		want     []string
	}{
		{5, 250 * time.Millisecond, []string{"CreateJob"}},
		{5, 251 * time.Millisecond, []string{"CreateJob", "WaitJob"}},
		{4, time.Millisecond, []string{"CreateJob", "WaitJob"}},
	} {
		withCreatingNode(t, c.revision, c.takes, func(t *testing.T, n *creatingNode, api *client.Client) {
			_, receipt, err := ping.CreateAndWait(t.Context(), api, struct{}{}, client.Job{})
			sentWait := n.creates[0].Wait != nil
			if err != nil || receipt.ID == "" || !slices.Equal(n.methods, c.want) || sentWait != (c.revision == 5) {
				t.Errorf("%+v: made %v with %v, and got %+v, %v", c, n.methods, n.creates, receipt, err)
			}
		})
	}
}

func TestCreateAndWaitKeepsItsIdentityWhenTheServerIsRolledBack(t *testing.T) {
	withCreatingNode(t, 5, time.Second, func(t *testing.T, n *creatingNode, c *client.Client) {
		n.rollsBack = true
		_, _, err := ping.CreateAndWait(t.Context(), c, struct{}{}, client.Job{})
		if err != nil || len(n.creates) != 2 {
			t.Fatalf("got %v after %v", err, n.creates)
		}
		first, second := n.creates[0], n.creates[1]
		if first.IdempotencyKey != second.IdempotencyKey || first.Job.Id != second.Job.Id || second.Wait != nil {
			t.Errorf("sent %v and then %v", first, second)
		}
	})
}

func TestCreateAndWaitReturnsTheReceiptWhenTheWaitFails(t *testing.T) {
	withCreatingNode(t, 5, time.Hour, func(t *testing.T, n *creatingNode, c *client.Client) {
		req, began := client.Job{ID: "a"}.Request(), time.Now()
		req.Wait = durationpb.New(5 * time.Minute)
		receipt, e, err := c.CreateAndWait(t.Context(), req)
		if receipt.GetId() != "a" || e == nil || !errors.Is(err, client.ErrNotFinished) || time.Since(began) != 5*time.Minute {
			t.Errorf("after %v: %v, %v, %v", time.Since(began), receipt, e, err)
		}

		n.refuse = func(string, time.Duration) error {
			return connect.NewError(connect.CodePermissionDenied, "no")
		}
		receipt, _, err = c.CreateAndWait(t.Context(), req)
		failed, ok := errors.AsType[*client.Error](err)
		if receipt.GetId() != "a" || !ok || failed.CreatedNothing() {
			t.Errorf("a denied wait: %v, %#v", receipt, err)
		}
	})
}

func TestCreateAndWaitRefusesARecurringJob(t *testing.T) {
	withCreatingNode(t, 4, 0, func(t *testing.T, n *creatingNode, c *client.Client) {
		_, _, err := ping.CreateAndWait(t.Context(), c, struct{}{}, client.Job{Schedule: client.Every(time.Hour)})
		if !errors.Is(err, client.ErrInvalid) || len(n.creates) > 0 {
			t.Errorf("got %v after %v", err, n.creates)
		}
	})
}
