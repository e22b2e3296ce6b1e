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

// BenchmarkCreateJob measures what a client adds to a create.
func BenchmarkCreateJob(b *testing.B) {
	req := request(b, `CreateJob idempotency_key: "k" job {queue: "q" payload: "p" schedule {delay {}}}`)
	b.ReportAllocs()
	for b.Loop() {
		if call := ForRequest(req); !call.IsSafeToRetry(req) {
			b.Fatal("wrong result")
		}
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
