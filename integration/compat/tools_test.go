//go:build compat

package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// These tests run buf, which takes minutes to compile. make check-compat needs it anyway.

func protoTree(t *testing.T) files {
	t.Helper()
	return files{
		"buf.yaml":                           repoFile(t, "buf.yaml"),
		"proto/google/api/annotations.proto": repoFile(t, "proto/google/api/annotations.proto"),
		"proto/google/api/http.proto":        repoFile(t, "proto/google/api/http.proto"),
		"proto/carillon/v1/job.proto": `syntax = "proto3";
package carillon.v1;
import "google/api/annotations.proto";
message Job { string id = 1; string queue = 2; uint32 priority = 3; }
service JobService {
  rpc GetJob(Job) returns (Job) { option (google.api.http) = {get: "/v1/jobs/{id}"}; }
  rpc PutJob(Job) returns (Job) { option (google.api.http) = {put: "/v1/jobs/{id}" body: "*"}; }
  rpc PauseJob(Job) returns (Job) { option (google.api.http) = {post: "/v1/jobs/{id}/pause"}; }
}
`,
		"proto/carillon/storage/v1/row.proto": "syntax = \"proto3\";\npackage carillon.storage.v1;\nmessage Row { bytes value = 1; }\n",
	}
}

func TestAChangelogCannotAllowAChangeOfTheEncodingsOrTheStoredFormat(t *testing.T) {
	t.Parallel()
	released := protoTree(t)
	expect := recordSurface(t, "proto.binpb.gz", released)
	expect(edited(t, released,
		"priority = 3;", "priority = 3; string tenant = 4;",
		"service JobService {", "service JobService { rpc WatchJob(Job) returns (Job);",
	))
	generated := edited(t, released, "string queue", "optional string queue", "rpc PauseJob", "rpc HoldJob")
	expect(generated, `"queue"`, `"PauseJob"`)
	expect(announcing(generated, "`queue` is a pointer. Replace `PauseJob`.", ""))
	encoded := edited(t, released, "uint32 priority", "string priority", "bytes value", "optional bytes value")
	expect(announcing(encoded, "`priority` and `value` have changed.", ""), `"priority"`, `"value"`)
}

func TestARouteIsRemovedOnlyWithAnUpgradeStep(t *testing.T) {
	t.Parallel()
	released := protoTree(t)
	expect := recordSurface(t, "routes.txt", released)
	expect(edited(t, released, `post: "/v1/jobs/{id}/pause"`, `post: "/v1/jobs/{id}:pause" additional_bindings {post: "/v1/jobs/{id}/pause"}`))
	expect(edited(t, released,
		`get: "/v1/jobs/{id}"`, `get: "/v1/job/{id}"`,
		`{id}" body: "*"`, `{id}"`,
		`post: "/v1/jobs`, `patch: "/v1/jobs`,
	), "GET /v1/jobs/{id} ", "PUT /v1/jobs/{id} ", "POST /v1/jobs/{id}/pause ")
	expect(announcing(edited(t, released, `{id}/pause"`, `{id}/hold"`), "Replace `POST /v1/jobs/{id}/pause`.", ""))
}

func TestAMissingOrEmptyBaselineIsRejected(t *testing.T) {
	t.Parallel()
	source := newTree(t, protoTree(t))
	missing, empty := t.TempDir(), t.TempDir()
	for _, s := range surfaces {
		if err := os.WriteFile(filepath.Join(empty, s.file), nil, 0o644); err != nil {
			t.Fatal(err)
		}
		for _, baselines := range []string{missing, empty} {
			var out bytes.Buffer
			if err := check(t.Context(), source, []surface{s}, baselines, &out); err == nil {
				t.Errorf("%s: the check passed without a baseline:\n%s", s.name, &out)
			}
		}
	}
}
