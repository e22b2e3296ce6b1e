package launch_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

func TestAnyReleaseReportsTheCurrentRevisionAndKeepsTheClock(t *testing.T) {
	released := httptest.NewServer(testnet.RPCUnary(carillonv1connect.ClusterServiceGetClockProcedure,
		func(context.Context, *carillonv1.GetClockRequest) (*carillonv1.GetClockResponse, error) {
			return &carillonv1.GetClockResponse{ApiRevision: 5, Clock: &carillonv1.Clock{Time: &timestamppb.Timestamp{Seconds: 7}}}, nil
		}))
	defer released.Close()
	doer := &http.Client{Transport: launch.AnyRelease{Next: released.Client().Transport}}
	cluster := carillonv1connect.NewClusterServiceClient(testnet.RPCClient(doer, released.URL, connecthttp.WithCompressors()))
	res, err := cluster.GetClock(t.Context(), &carillonv1.GetClockRequest{})
	if err != nil || res.GetApiRevision() != callspec.Revision || res.GetClock().GetTime().GetSeconds() != 7 {
		t.Errorf("got %v, %v", res, err)
	}
}
