//go:build compat

package main

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

// These tests run buf and apidiff, which take minutes to compile. make check-compat needs both anyway, so it runs the tests, and
// selects them by the prefix TestTools.

func TestToolsLetTheGoAPIOnlyGrow(t *testing.T) {
	t.Parallel()
	released := files{
		"go.mod":  "module example.test/m\n\ngo 1.26\n",
		"go.sum":  "",
		"main.go": "package main\n\nfunc Exported() {}\n\nfunc main() {}\n",
		"fsm/fsm.go": `package fsm

import "example.test/m/internal/detail"

const (
	MaxLevel = 1
	MaxRows  = 1000
	Kind     = 'm'
	Third    = 1.0 / 3
)

type Options = detail.Options

type State interface{ Get(key []byte) []byte }

type Key struct{ Tenant string; hash int }

type base struct{ ID string }

func (base) Reset() {}

type Job struct{ base; Queue string; rows []byte }

type List[T any] struct{ Items []T }

func (l *List[T]) Push(item T) {}

func Apply(entry []byte) error { return nil }

func Hash() uint64 { return 0 }
`,
		"internal/detail/detail.go":   "package detail\n\ntype Options struct{ Size int }\n\nfunc Helper() {}\n",
		"wheel/wheel.go":              "package wheel\n\nfunc New() {}\n",
		"proto/v1/v1connect/job.go":   "package v1connect\n\ntype JobServiceClient interface{ GetJob(); ListJobs() }\n",
		"proto/v1/v1connect/queue.go": "package v1connect\n\ntype QueueServiceHandler interface{ GetQueue() }\n",
	}
	expect := recordSurface(t, "go-api.zip", released)

	expect(edited(t, released,
		"MaxLevel = 1", "MaxLevel = 2",
		"ListJobs()", "ListJobs(); WatchJobs()",
		"GetQueue()", "GetQueue(); WatchQueues()",
		"Queue string;", "Queue string; Priority int;",
		"func New() {}", "func New() {}\n\nfunc Resize() {}",
		"func Helper() {}", "",
		"func Exported() {}", "",
	))

	broken := edited(t, released,
		"MaxLevel = 1", "",
		"MaxRows  = 1000", "MaxRows = 10",
		"Get(key []byte) []byte", "Get(key []byte) []byte; Set()",
		"hash int", "hash []int",
		"func (base) Reset() {}", "",
		"Push(item T)", "Push(items ...T)",
		"Apply(entry []byte)", "Apply(entry string)",
		"func Hash()", "func Checksum()",
		"; ListJobs()", "",
	)
	delete(broken, "wheel/wheel.go")
	expect(broken, "MaxLevel: removed", "MaxRows: value changed", "State.Set: added", "Key: old is comparable",
		"Reset, method set of *./fsm.Job: removed", "Push: changed", "Apply: changed", "Hash: removed", "JobServiceClient.ListJobs: removed", "wheel: removed")
}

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

func TestToolsLetSchemasOnlyGrow(t *testing.T) {
	t.Parallel()
	released := protoTree(t)
	expect := recordSurface(t, "proto.binpb.gz", released)
	expect(edited(t, released,
		"priority = 3;", "priority = 3; string tenant = 4;",
		"service JobService {", "service JobService { rpc WatchJob(Job) returns (Job);",
	))
	expect(edited(t, released,
		"string queue = 2;", "",
		"uint32 priority", "string priority",
		"rpc PauseJob", "rpc HoldJob",
		"bytes value = 1", "bytes value = 2",
	), `"queue"`, `"priority"`, `"PauseJob"`, `"Row"`)
}

func TestToolsLetRoutesOnlyGrow(t *testing.T) {
	t.Parallel()
	released := protoTree(t)
	expect := recordSurface(t, "routes.txt", released)
	expect(edited(t, released, `post: "/v1/jobs/{id}/pause"`, `post: "/v1/jobs/{id}:pause" additional_bindings {post: "/v1/jobs/{id}/pause"}`))
	expect(edited(t, released,
		`get: "/v1/jobs/{id}"`, `get: "/v1/job/{id}"`,
		`{id}" body: "*"`, `{id}"`,
		`post: "/v1/jobs`, `patch: "/v1/jobs`,
	), "GET /v1/jobs/{id} ", "PUT /v1/jobs/{id} ", "POST /v1/jobs/{id}/pause ")
}

func TestToolsRejectAMissingOrEmptyBaseline(t *testing.T) {
	t.Parallel()
	contents := protoTree(t)
	maps.Copy(contents, releasedPython)
	maps.Copy(contents, typeScriptTree(releasedDeclarations))
	source := newTree(t, contents)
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
