package main

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// These tests record a baseline of a small source tree, change the tree, and compare. They run the real buf and apidiff.

type files = map[string]string

// newTree writes a source tree that is examined with this repository's tools.
func newTree(t *testing.T, contents files) *tree {
	t.Helper()
	dir := t.TempDir()
	for name, content := range contents {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return &tree{dir: dir, repo: "../..", scratch: t.TempDir()}
}

// edited returns contents with pairs of old and new text replaced. Each old text must occur.
func edited(t *testing.T, contents files, pairs ...string) files {
	t.Helper()
	contents = maps.Clone(contents)
	for pair := range slices.Chunk(pairs, 2) {
		found := false
		for name, content := range contents {
			found = found || strings.Contains(content, pair[0])
			contents[name] = strings.ReplaceAll(content, pair[0], pair[1])
		}
		if !found {
			t.Fatalf("no file contains %q", pair[0])
		}
	}
	return contents
}

func repoFile(t *testing.T, name string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join("../..", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// recordSurface records the surface whose baseline is named file. It returns a function that checks a later version of the
// tree and expects one reported change for each of want, and no other.
func recordSurface(t *testing.T, file string, released files) func(current files, want ...string) {
	t.Helper()
	s := surfaces[slices.IndexFunc(surfaces, func(s surface) bool { return s.file == file })]
	baselines := t.TempDir()
	if err := s.record(t.Context(), newTree(t, released), filepath.Join(baselines, file)); err != nil {
		t.Fatal(err)
	}
	return func(current files, want ...string) {
		t.Helper()
		var out bytes.Buffer
		err := check(t.Context(), newTree(t, current), []surface{s}, baselines, &out)
		if (err != nil) != (len(want) > 0) || len(lines(out.Bytes())) != 1+len(want) {
			t.Errorf("check returned %v, want %d changes:\n%s", err, len(want), &out)
		}
		for _, change := range want {
			if !strings.Contains(out.String(), change) {
				t.Errorf("%q is not reported:\n%s", change, &out)
			}
		}
	}
}

func TestGoAPIMayOnlyGrow(t *testing.T) {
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
		"Reset, method set of *Job: removed", "Push: changed", "Apply: changed", "Hash: removed", "JobServiceClient.ListJobs: removed", "wheel: removed")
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

func TestSchemasMayOnlyGrow(t *testing.T) {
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

func TestRoutesMayOnlyGrow(t *testing.T) {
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

func TestCommandLineMayOnlyGrow(t *testing.T) {
	t.Parallel()
	released := files{
		"go.mod": repoFile(t, "go.mod"),
		"go.sum": repoFile(t, "go.sum"),
		"main.go": `package main

import (
	"os"

	"github.com/urfave/cli/v2"
)

func main() {
	list := &cli.Command{Name: "list", Aliases: []string{"ls"}, HideHelpCommand: true}
	create := &cli.Command{Name: "create", Description: "Mentions a flag:\n--retired  is gone", HideHelpCommand: true, Flags: []cli.Flag{
		&cli.StringFlag{Name: "addr", EnvVars: []string{"ADDR", "SERVER"}, Category: "common:", Usage: "the server"},
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}},
		&cli.StringSliceFlag{Name: "label"},
		&cli.BoolFlag{Name: "force"},
		&cli.IntFlag{Name: "priority"},
	}}
	jobs := &cli.Command{Name: "jobs", Subcommands: []*cli.Command{list, create}}
	(&cli.App{Name: "carillon", Commands: []*cli.Command{jobs, {Name: "demo", HideHelpCommand: true}}}).Run(os.Args)
}
`,
	}
	expect := recordSurface(t, "cli.txt", released)
	expect(edited(t, released,
		`Name: "list", Aliases: []string{"ls"}`, `Name: "show", Aliases: []string{"list", "ls"}`,
		`Name: "priority"`, `Name: "urgency", Aliases: []string{"priority"}`,
		`"ADDR", "SERVER"`, `"URL", "SERVER", "ADDR"`,
		`"the server"`, "\"`ADDRESS` of the server\"",
		`--retired  is gone`, ``,
	))
	expect(edited(t, released,
		`"demo"`, `"tour"`,
		`, Aliases: []string{"ls"}`, ``,
		`"ADDR", "SERVER"`, `"ADDR"`,
		`, Aliases: []string{"o"}`, ``,
		`StringSliceFlag`, `StringFlag`,
		`BoolFlag`, `StringFlag`,
		`&cli.IntFlag{Name: "priority"},`, ``,
	), "demo:", "demo --help:", "demo -h:", "jobs ls:", "jobs ls --help:", "jobs ls -h:", "create --addr VALUE from $SERVER:", "create -o VALUE:",
		"create --label VALUE (repeatable):", "create --force:", "create --priority VALUE:")
}

func TestTypeScriptExportsMayOnlyGrow(t *testing.T) {
	t.Parallel()
	released := files{
		"typescript/package.json": `{"name": "client", "exports": {".": {"default": "./dist/src/index.js"}, "./node": {"default": "./dist/src/node.js"}}}`,
		"typescript/src/index.ts": "export {\n  Worker,\n  type Handler,\n  later as after,\n} from \"./worker.js\";\n",
		"typescript/src/node.ts":  "export * from \"./index.js\";\nexport * from \"./gen/job_pb.js\";\nexport async function work() {}\n",
	}
	expect := recordSurface(t, "typescript.txt", released)
	expect(edited(t, released, "later as after", "after, every", "export async function work() {}", `export { work } from "./work.js";`))
	expect(edited(t, released, "type Handler,", "", "export async", "async", `export * from "./gen/job_pb.js";`, ""),
		"client Handler:", "client/node Handler:", "client/node work:", "client/node * from ./gen/job_pb.js:")
}

func TestMissingOrEmptyBaselineFailsTheCheck(t *testing.T) {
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
