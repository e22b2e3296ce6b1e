package rpc

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
)

// enforcing accepts the token "admin" as an administrator and "nobody" without grants.
type enforcing struct{ guard.Unguarded }

func (enforcing) Mode() access.Mode { return access.Enforce }

func (enforcing) Authenticate(r *http.Request) (*access.Principal, error) {
	switch r.Header.Get("Authorization") {
	case "admin":
		return guard.Unrestricted, nil
	case "nobody":
		return &access.Principal{Name: "nobody"}, nil
	}
	return nil, access.ErrNoCredentials
}

func TestEveryCallIsCountedOnceEvenIfItIsRefused(t *testing.T) {
	metrics := &recorder{}
	handler, err := handlerOn(newFakeBackend(1), Options{Metrics: metrics, Authenticator: enforcing{}})
	if err != nil {
		t.Fatal(err)
	}
	const create, json = carillonv1connect.JobServiceCreateJobProcedure, "application/json"
	const malformedMessage = "\x00\x00\x00\x00\x01\xff"
	for _, c := range []struct{ path, contentType, token, body, want string }{
		{"/v1/jobs", json, "admin", `{}`, "ok"},
		{"/v1/jobs", json, "", `{}`, "unauthenticated"},
		{"/v1/jobs", json, "nobody", `{}`, "permission_denied"},
		{"/v1/jobs", json, "admin", `{`, "invalid_argument"},
		{create, json, "", `{}`, "unauthenticated"},
		{create, json, "nobody", `{}`, "permission_denied"},
		{create, json, "admin", `{`, "invalid_argument"},
		{create, json, "admin", strings.Repeat(" ", 4<<20), "invalid_argument"},
		{create, "application/grpc", "", malformedMessage, "unauthenticated"},
		{create, "application/grpc", "admin", malformedMessage, "invalid_argument"},
		{create, "application/grpc-web", "admin", malformedMessage, "invalid_argument"},
		{"/v1/no-such-path", json, "admin", `{}`, ""},
		{"/carillon.v1.JobService/NoSuchCall", json, "", `{}`, ""},
	} {
		req := httptest.NewRequest(http.MethodPost, c.path, strings.NewReader(c.body))
		req.Header.Set("Content-Type", c.contentType)
		req.Header.Set("Authorization", c.token)
		metrics.calls = nil
		handler.ServeHTTP(httptest.NewRecorder(), req)
		var want []string
		if c.want != "" {
			want = []string{create + " " + c.want}
		}
		if !slices.Equal(metrics.calls, want) {
			t.Errorf("%s as %s by %q with %.10q: counted %v, want %v", c.path, c.contentType, c.token, c.body, metrics.calls, want)
		}
	}
}
