package integration_test

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/cli"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// notSettings are the fields of JobSpec that identify a job, are options of a create, are another form of its payload, or are sent only by
// older clients.
var notSettings = []string{
	"id", "tenant", "unique_key", "debounce_key", "debounce_max_wait", "supersede_retries", "tag_id", "payload_text", "payload_json",
	"sequence_key", "sequence_on_failure", "strict_overlap", "start_paused",
}

// samples holds a valid JSON value other than the default for each type, and for each field that needs one of its own.
var samples = map[string]string{
	"string": `"sample"`, "bytes": `"AP8="`, "bool": `true`, "uint32": `7`, "uint64": `7`, "enum": `2`, "Duration": `"7200s"`,
	"labels": `{"a": "b"}`, "headers": `{"a": "b"}`,
	"schedule": `{"spread": "60s", "maxFiresPerDay": 50, "every": {"interval": "7200s", "anchor": "2020-01-01T00:00:00Z"}}`,
	"retry": `{"maxAttempts": 7, "firstDelay": "2s", "factorThousandths": 3000, "maxDelay": "60s", "jitterThousandths": 7, "maxLost": 2,
		"maxElapsed": "7200s", "strictMaxElapsed": false}`,
	"steps": `[{"name": "a", "queue": "q", "priority": 0, "payload": "AP8=", "contentType": "a/b", "headers": {"a": "b"},
			"retry": {"maxAttempts": 5}, "lease": "60s", "attemptTimeout": "60s"},
		{"name": "b", "after": ["a"], "forEach": "a", "parallelism": 7, "retry": {}},
		{"name": "c", "after": ["b"], "payloadFrom": ["a", "b"], "when": "STEP_CONDITION_ALWAYS"}, {"name": "d", "payload": ""}]`,
}

// The fields come from the descriptor, so a new one fails here until every layer carries it.
func TestEveryJobFieldIsCarriedThroughTheAPIAndFiles(t *testing.T) {
	t.Setenv("CARILLON_CONFIG", os.DevNull) // ignore the contexts of whoever runs the test
	server := clienttest.Start(t)
	fields := (&v1.JobSpec{}).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); !slices.Contains(notSettings, field.TextName()) {
			t.Run(field.TextName(), func(t *testing.T) { checkCarried(t, server, field) })
		}
	}
}

func checkCarried(t *testing.T, server *clienttest.Server, field protoreflect.FieldDescriptor) {
	ctx, c, name := t.Context(), server.Client(), field.TextName()
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	stored := func() protoreflect.Value {
		t.Helper()
		job, err := c.GetJob(ctx, &v1.GetJobRequest{Id: name})
		must(job, err)
		return job.ProtoReflect().Get(job.ProtoReflect().Descriptor().Fields().ByName(field.Name()))
	}
	expect := func(step string, want protoreflect.Value) {
		t.Helper()
		if got := stored(); !got.Equal(want) {
			t.Fatalf("after %s, the value is %v, want %v", step, printable(got), printable(want))
		}
	}
	without := fromJSON(t, &v1.JobSpec{}, `{"id": %q, "catchUp": "CATCH_UP_ALL", "schedule": {"cron": {"lines": ["0 0 1 1 *"]}}}`, name)
	if name == "run_timeout" {
		without.Steps = []*v1.Step{{Name: "a"}}
	}
	with := proto.CloneOf(without)
	proto.Merge(with, withSample(t, &v1.JobSpec{}, field))
	sample := with.ProtoReflect().Get(field)

	must(c.CreateJob(ctx, with))
	expect("a create", sample)
	exported := runCLI(t, server, "", "jobs", "export", name)

	must(c.PutJob(ctx, &v1.PutJobRequest{Id: name, Job: without}))
	unset := stored()
	if unset.Equal(sample) {
		t.Fatal("a put without the field keeps its value, or the sample is the default")
	}
	must(c.UpdateJob(ctx, &v1.UpdateJobRequest{Id: name, Job: withSample(t, &v1.JobPatch{}, field)}))
	expect("an update", sample)
	if name != "queue" && name != "schedule" && name != "catch_up" { // an update has no default for these
		must(c.UpdateJob(ctx, &v1.UpdateJobRequest{Id: name, Job: &v1.JobPatch{}, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{name}}}))
		expect("a reset", unset)
	}

	must(c.PutJob(ctx, &v1.PutJobRequest{Id: name, Job: without}))
	must(c.PutJob(ctx, &v1.PutJobRequest{Id: name, Job: with}))
	expect("a put", sample)

	must(c.PutJob(ctx, &v1.PutJobRequest{Id: name, Job: without}))
	runCLI(t, server, exported, "apply", "-f", "-")
	expect("applying an export", sample)

	with.Id, without.Id = fmt.Sprint(field.Number()), fmt.Sprint(field.Number())
	must(c.CreateJob(ctx, without))
	if _, err := c.CreateJob(ctx, with); err == nil || !strings.Contains(err.Error(), name) {
		t.Errorf("the conflict of two creates does not name the field: %v", err)
	}
}

func printable(v protoreflect.Value) any {
	if m, ok := v.Interface().(protoreflect.Message); ok {
		return m.Interface()
	}
	return v
}

// withSample sets the field of the same name in an empty message.
func withSample[M proto.Message](t *testing.T, m M, field protoreflect.FieldDescriptor) M {
	t.Helper()
	kind := field.Kind().String()
	if field.Message() != nil {
		kind = string(field.Message().Name())
	}
	value := cmp.Or(samples[field.TextName()], samples[kind])
	if value == "" {
		t.Fatal("add a value for this field to samples")
	}
	return fromJSON(t, m, `{%q: %s}`, field.Name(), value)
}

func fromJSON[M proto.Message](t *testing.T, m M, format string, args ...any) M {
	t.Helper()
	if err := protojson.Unmarshal(fmt.Appendf(nil, format, args...), m); err != nil {
		t.Fatalf("%T: %v", m, err)
	}
	return m
}

func runCLI(t *testing.T, server *clienttest.Server, stdin string, args ...string) string {
	t.Helper()
	var out, errs strings.Builder
	args = append([]string{"carillon", "--addr", server.Addr, "--tenant", "default"}, args...)
	if code := cli.Run(t.Context(), args, strings.NewReader(stdin), &out, &errs); code != 0 {
		t.Fatalf("%q: exit %d\n%s%s", args, code, &out, &errs)
	}
	return out.String()
}
