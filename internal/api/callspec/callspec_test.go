package callspec

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// request parses the name of a call followed by its request in the text format.
func request(t testing.TB, text string) proto.Message {
	name, fields, _ := strings.Cut(text, " ")
	req := must(protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName("carillon.v1." + name + "Request"))).New().Interface()
	if err := prototext.Unmarshal([]byte(fields), req); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return req
}

func TestEveryCallDeclaresItsFactsAndNoneEnablesGET(t *testing.T) {
	for _, method := range Methods() {
		if _, err := Of(method); err != nil {
			t.Error(err)
		}
		if method.Options().(*descriptorpb.MethodOptions).IdempotencyLevel != nil {
			t.Errorf("%s sets idempotency_level; use retry in option (call)", method.Name())
		}
	}
}

type redeclared struct {
	protoreflect.MethodDescriptor
	options *descriptorpb.MethodOptions
}

func (r redeclared) Options() proto.Message { return r.options }

func TestIncompleteFactsAreRejected(t *testing.T) {
	const start = "[carillon.v1.call] {permission: PERMISSION_READ scope: SCOPE_ALL "
	for options, want := range map[string]string{
		"": "a permission and a scope",
		"[carillon.v1.call] {permission: PERMISSION_READ}": "a permission and a scope",
		start + "}": "either retry or",
		start + `retry: RETRY_SAFE retry_key: "id"}`:      "either retry or",
		start + `retry_if_set: "id.part"}`:                `"id.part", which is not a field`,
		start + `retry: RETRY_SAFE target: "job/{name}"}`: `"name", which is not a field`,

		start + "retry: RETRY_SAFE page: PAGE_NONE}":                           "needs a quota",
		start + "retry: RETRY_SAFE page: PAGE_NONE quota: QUOTA_RUNNING_WORK}": "only for the calls of workers",
		start + "retry: RETRY_SAFE page: PAGE_NONE quota: QUOTA_STORED_DATA}":  "must not store data",
		start + "retry: RETRY_SAFE quota: QUOTA_NONE}":                         "needs a page",
		start + "retry: RETRY_SAFE quota: QUOTA_NONE page: PAGE_ITEMS}":        "has a page_size",
		start + "retry: RETRY_UNSAFE quota: QUOTA_NONE page: PAGE_BYTES}":      "needs RETRY_SAFE",
	} {
		method := redeclared{v1.File_carillon_v1_job_service_proto.Services().Get(0).Methods().ByName("GetJob"), &descriptorpb.MethodOptions{}}
		if err := prototext.Unmarshal([]byte(options), method.options); err != nil {
			t.Fatal(err)
		}
		if _, err := Of(method); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", options, err)
		}
	}
}

// moved is a method in a service without options.
type moved struct{ protoreflect.MethodDescriptor }

type bareService struct{ protoreflect.Descriptor }

func (m moved) Parent() protoreflect.Descriptor { return bareService{m.MethodDescriptor.Parent()} }
func (bareService) Options() proto.Message      { return &descriptorpb.ServiceOptions{} }

func TestAServiceMustBoundItsRequests(t *testing.T) {
	_, err := Of(moved{Methods()[0]})
	if err == nil || !strings.Contains(err.Error(), "max_request_kib") {
		t.Errorf("got %v", err)
	}
}

func TestWhetherARetryIsSafeCanDependOnTheRequest(t *testing.T) {
	for want, requests := range map[bool][]string{
		true: {
			"GetJob", "UpdateQueue", "AdvanceClock to {}", `CreateJob idempotency_key: "k"`, `CreatePauseRule rule {id: "r"}`,
			`BatchCreateJobs request_id: "r" items {}`, `BatchCreateJobs items {idempotency_key: "k"}`,
		},
		false: {
			"DeleteQueue", "UpdateQueue expected_version: 1", "AdvanceClock by {}", "CreateJob", "CreatePauseRule",
			`BatchCreateJobs items {idempotency_key: "k"} items {}`,
		},
	} {
		for _, text := range requests {
			if req := request(t, text); ForRequest(req).IsSafeToRetry(req) != want {
				t.Errorf("%s: want %t", text, want)
			}
		}
	}
}

func TestARequestNeedsTheRevisionOfItsNewestPart(t *testing.T) {
	for _, c := range []struct {
		request string
		want    Need
	}{
		{`CreateJob job {queue: "q" retry {max_attempts: 1}}`, Need{}},
		{`CreateJob job {payload_text: ""}`, Need{2, "job.payload_text"}},
		{`BatchCreateJobs with_details: true items {} items {job {retry {max_elapsed {}}}}`, Need{2, "items[1].job.retry.max_elapsed"}},
		{`ListExecutions label: "a"`, Need{2, "label"}},
		{`PurgeDeadLetters filter {reason: DEAD_REASON_RESTORED}`, Need{2, "filter.reason = DEAD_REASON_RESTORED"}},
		{`PreviewSchedule schedule {cron {dialect: CRON_DIALECT_STANDARD}}`, Need{}},
		{`PreviewSchedule schedule {cron {dialect: CRON_DIALECT_QUARTZ}}`, Need{2, "schedule.cron.dialect = CRON_DIALECT_QUARTZ"}},
		{`UpdateJob update_mask {paths: ["labels.a.b", "nothing", "retry"]} job {strict_overlap: false}`, Need{}},
		{`UpdateJob update_mask {paths: "retry.maxElapsed"}`, Need{2, "retry.maxElapsed in update_mask"}},
		{`GetJob max_staleness {}`, Need{}},
		{`GetJob max_staleness {} stale: true`, Need{2, "max_staleness"}},
		{`CreateQueue queue {backlog {dead: 1}}`, Need{}},
		{`Claim max_bytes: 1`, Need{}},
		{`Complete items {succeeded {result_json: "1"}}`, Need{2, "items[0].succeeded.result_json"}},
		{`PutBinding binding {jwt {}}`, Need{3, "binding.jwt"}},
	} {
		req := request(t, c.request)
		for revision := uint32(1); revision <= Revision; revision++ {
			if revision == c.want.Revision {
				c.want = Need{}
			}
			if got := ForRequest(req).Needs(req, revision); got != c.want {
				t.Errorf("%s at revision %d: %v, want %v", c.request, revision, got, c.want)
			}
		}
	}
}

// BenchmarkCreateJob measures what a client adds to a create when it does not know the server's revision.
func BenchmarkCreateJob(b *testing.B) {
	req := request(b, `CreateJob idempotency_key: "k" job {queue: "q" payload: "p" schedule {delay {}}}`)
	b.ReportAllocs()
	for b.Loop() {
		if call := ForRequest(req); !call.IsSafeToRetry(req) || call.Needs(req, 1) != (Need{}) {
			b.Fatal("wrong result")
		}
	}
}
