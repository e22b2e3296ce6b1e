package jobfiles

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAnExportFailsIfAQueuesPolicyCannotBeRead(t *testing.T) {
	for code, isIgnored := range map[connect.Code]bool{connect.CodePermissionDenied: true, connect.CodeInternal: false} {
		t.Run(code.String(), func(t *testing.T) {
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_ = connecthttp.NewErrorWriter().Write(w, r, connect.NewError(code, "no queue"))
			}))
			defer server.Close()
			api, err := client.New(server.URL, client.WithTransport(testnet.SkipVersionCheck(server.Client())))
			if err != nil {
				t.Fatal(err)
			}
			defer api.Close()
			known := queuePolicies{}
			_, err = known.specOf(t.Context(), api, &carillonv1.Job{Queue: "mail", OwnRetry: &carillonv1.RetryPolicy{}})
			if (err == nil) != isIgnored {
				t.Errorf("the error is %v", err)
			}
		})
	}
}
