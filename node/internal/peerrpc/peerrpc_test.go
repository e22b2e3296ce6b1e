package peerrpc

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
)

var echo = connect.Spec{StreamType: connect.StreamTypeUnary, Procedure: "/test.Service/Echo"}

type doerFunc func(*http.Request) (*http.Response, error)

func (f doerFunc) Do(r *http.Request) (*http.Response, error) { return f(r) }

// serving returns an HTTP client whose calls reach handle.
func serving(handle connect.ServerFunc) doerFunc {
	server := NewServer()
	server.Register(connect.Method{Spec: echo, Handler: handle})
	_, handler := Handler(server)
	return func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		return w.Result(), nil
	}
}

func call(ctx context.Context, doer doerFunc) error {
	return Client(doer, "peer", connecthttp.WithReadMaxBytes(200)).CallUnary(ctx, echo, wrapperspb.String("x"), new(wrapperspb.StringValue))
}

func TestAPeerReceivesTheCodeAndTextOfEveryError(t *testing.T) {
	for want, err := range map[string]error{
		"unknown: the disk is full":                    errors.New("the disk is full"),
		"deadline_exceeded: read: context deadline":    fmt.Errorf("read: %w", context.DeadlineExceeded),
		"unavailable: starting":                        connect.NewError(connect.CodeUnavailable, "starting"),
		"failed_precondition: said by yet another one": connect.NewError(connect.CodeFailedPrecondition, "said by yet another one").WithRemote(),
	} {
		got := call(t.Context(), serving(func(context.Context, connect.Spec, connect.ServerStream) error { return err }))
		if !rpcerror.IsResponse(got) || !strings.HasPrefix(got.Error(), want) {
			t.Errorf("got %v, want the response %q", got, want)
		}
	}
}

func TestACallWithAnUnknownOutcomeIsNoResponse(t *testing.T) {
	for name, doer := range map[string]doerFunc{
		"a broken connection": func(*http.Request) (*http.Response, error) { return nil, errors.New("connection reset") },
		"an expired context":  func(*http.Request) (*http.Response, error) { return nil, context.DeadlineExceeded },
		"a result that is too large": serving(func(_ context.Context, _ connect.Spec, stream connect.ServerStream) error {
			return stream.Send(wrapperspb.String(strings.Repeat("x", 1000)))
		}),
	} {
		if err := call(t.Context(), doer); err == nil || rpcerror.IsResponse(err) {
			t.Errorf("%s gives %v, which counts as a response", name, err)
		}
	}
}
