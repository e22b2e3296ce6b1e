package rpc

import (
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/proto/codec"
)

// varintField returns an encoded field.
func varintField(number protowire.Number, value uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, number, protowire.VarintType), value)
}

// nest returns the encoded request in which the field at path has the given content, and the name of that field in errors.
func nest(path fieldPath, content []byte) (request []byte, name string) {
	for _, field := range slices.Backward(path) {
		content = protowire.AppendBytes(protowire.AppendTag(nil, field.Number(), protowire.BytesType), content)
		if name = "." + name; field.IsList() {
			name = "[0]" + name
		}
		name = string(field.Name()) + name
	}
	return content, strings.TrimSuffix(name, ".")
}

// wantRefusal expects invalid_argument with a message that starts with want.
func (s *scene) wantRefusal(method protoreflect.MethodDescriptor, request []byte, want string) {
	s.t.Helper()
	w := httptest.NewRecorder()
	post(s, w, method, request)
	if body := w.Body.String(); !strings.Contains(body, `"invalid_argument"`) || !strings.Contains(body, `"`+want) {
		s.t.Errorf("%s: got %.300s, want %s", method.Name(), body, want)
	}
}

// lenientClient returns a client that sends strings as they are, as the Go SDK does.
func (a *api) lenientClient(options ...connecthttp.Option) *connect.Client {
	return testnet.RPCClient(a.client, a.url, append(options, connecthttp.WithCodecs(codec.Proto{}))...)
}

func TestEveryCallRefusesUnknownFieldsAndEnumValuesAtAnyDepth(t *testing.T) {
	const advice = "which this server does not know; the server may need an upgrade"
	s := newScene(t, 1)
	for _, method := range callspec.Methods() {
		s.wantRefusal(method, varintField(9999, 1), "the request has the field number 9999, "+advice)
		for _, path := range pathsIn(method.Input(), nil) {
			switch field := path.last(); {
			case field.IsMap():
			case field.Message() != nil || callspec.EncodedMessage(field) != "":
				request, name := nest(path, varintField(9999, 1))
				s.wantRefusal(method, request, name+" has the field number 9999, "+advice)
			case field.Enum() != nil:
				request, name := nest(path[:len(path)-1], varintField(field.Number(), 9999))
				s.wantRefusal(method, request, strings.TrimPrefix(name+"."+string(field.Name()), ".")+" has the value 9999, "+advice)
			}
		}
	}
	if s.b.commands > 0 {
		t.Errorf("%d commands were proposed", s.b.commands)
	}
}

func TestAnUnknownFieldFailsAWholeBatchAndNamesItsItem(t *testing.T) {
	b := newFakeBackend(1)
	a := newAPI(t, b, Options{})
	req := &carillonv1.BatchCreateJobsRequest{RequestId: "r"}
	for i := range 3 {
		req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: fmt.Sprint(i), Schedule: in(time.Hour)}})
	}
	req.Items[2].Job.Schedule.ProtoReflect().SetUnknown(varintField(77, 1))
	for _, protocol := range []connecthttp.Option{connecthttp.WithSendCodec("proto"), connecthttp.WithGRPC(), connecthttp.WithGRPCWeb()} {
		_, err := carillonv1connect.NewJobServiceClient(a.lenientClient(protocol)).BatchCreateJobs(t.Context(), req)
		wantViolation(t, err, "items[2].job.schedule")
	}
	if b.commands > 0 {
		t.Errorf("%d commands were proposed", b.commands)
	}
}

func TestMalformedFieldsAreRefusedByHotAndColdCalls(t *testing.T) {
	s := newScene(t, 1)
	claim, get := methodOf(&carillonv1.ClaimRequest{}), methodOf(&carillonv1.GetQueueRequest{})
	s.wantRefusal(claim, varintField(1, 1), "worker has the wire type 0 instead of 2")
	s.wantRefusal(get, varintField(1, 1), "name has the wire type 0 instead of 2")
	// The generated decoder would take this field number for 1, because it keeps only 32 bits.
	beyond := append(protowire.AppendVarint(nil, (1<<32+1)<<3|uint64(protowire.BytesType)), 1, 'w')
	s.wantRefusal(claim, beyond, "the request is not a protobuf message")
	s.wantRefusal(get, beyond, "the request is not a protobuf message")
}

func TestAnUnknownValueInAPackedListIsRefused(t *testing.T) {
	req := &carillonv1.ReadEventsRequest{Filter: &carillonv1.EventFilter{Types: []carillonv1.EventType{1, 2, 999}}}
	newScene(t, 1).wantRefusal(methodOf(req), must(codec.Append(nil, req)), "filter.types has the value 999")
}

func TestJSONAndRESTRefuseUnknownFieldsAndEnumValues(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	for _, path := range []string{"/v1/workers/complete", carillonv1connect.WorkerServiceCompleteProcedure} {
		for line, want := range map[string]string{
			`{"colour": 1}`:               "items[0].logs[0].colour is an unknown field",
			`{"level": "LOG_LEVEL_LOUD"}`: "items[0].logs[0].level is",
			`{"level": 99}`:               "items[0].logs[0].level",
		} {
			a.want(a.do("POST", path, `{"worker": "w", "items": [{"logs": [`+line+`]}]}`), 400, "invalid_argument", want)
		}
	}
	a.want(a.do("GET", "/v1/jobs?colour=1", ""), 400, "colour is not a query parameter")
	a.want(a.do("GET", "/v1/jobs?state=99", ""), 400, "state is")
	a.want(a.do("GET", "/v1/jobs?state=JOB_STATE_LOST", ""), 400, "state is")
}

func TestInvalidUTF8IsRefusedWithTheNameOfItsField(t *testing.T) {
	// Their handlers check these, as the next two tests show.
	isLeftToHandler := func(field protoreflect.FieldDescriptor) bool {
		return callspec.EncodedMessage(field) != "" || slices.Contains([]protoreflect.Name{
			"CreateJobRequest", "HeartbeatItem", "CompleteItem", "RecordJournalItem", "Failed", "LogLine",
		}, field.ContainingMessage().Name())
	}
	s := newScene(t, 1)
	for _, method := range callspec.Methods() {
		for _, path := range pathsIn(method.Input(), nil) {
			if path.last().Kind() == protoreflect.StringKind && !slices.ContainsFunc(path, isLeftToHandler) {
				request, name := nest(path, []byte("a\xffb"))
				s.wantRefusal(method, request, name+" is not valid UTF-8")
			}
		}
	}
	queue := &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "q", Labels: map[string]string{"k": "\xff"}}}
	s.wantRefusal(methodOf(queue), must(codec.Append(nil, queue)), "queue.labels is not valid UTF-8")
	a := newAPI(t, s.b, Options{})
	a.want(a.do("GET", "/v1/jobs/a%FFb", ""), 400, "id is not valid UTF-8")
	a.want(a.do("GET", "/v1/jobs?id_prefix=%FF", ""), 400, "id_prefix is not valid UTF-8")
}

func TestInvalidUTF8InAJobFailsOnlyItsItemOfABatch(t *testing.T) {
	jobs := carillonv1connect.NewJobServiceClient(newAPI(t, newFakeBackend(1), Options{}).lenientClient())
	for _, path := range pathsIn((&carillonv1.CreateJobRequest{}).ProtoReflect().Descriptor(), nil) {
		if path.last().Kind() != protoreflect.StringKind {
			continue
		}
		bad := &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{}}
		encoded, name := nest(path, []byte("a\xffb"))
		if err := bad.UnmarshalVT(encoded); err != nil {
			t.Fatal(err)
		}
		if bad.Job.Schedule == nil {
			bad.Job.Schedule = in(0)
		}
		good := &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Schedule: in(0)}}
		res := must(jobs.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{bad, good}}))
		if res.Results[0].GetError().GetCode() != "invalid_argument" || res.Results[1].GetError() != nil {
			t.Errorf("%s: %v", name, res)
		}
	}
}

func TestAWorkersReportIsKeptDespiteInvalidUTF8(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	a := newAPI(t, s.b, Options{})
	workers := carillonv1connect.NewWorkerServiceClient(a.lenientClient())
	failed := &carillonv1.Failed{Error: "a\xffb", ErrorType: "\xff", ErrorLocation: "\xff", NonRetryable: true}
	line := func(n uint64) []*carillonv1.LogLine { return []*carillonv1.LogLine{{Number: n, Text: "c\xffd"}} }

	hot := s.claimOne(&carillonv1.JobSpec{})
	must(workers.Heartbeat(t.Context(), &carillonv1.HeartbeatRequest{Items: []*carillonv1.HeartbeatItem{
		{ExecutionId: "\xff"}, {ExecutionId: hot.ExecutionId, LeaseToken: hot.LeaseToken, Logs: line(1)},
	}}))
	must(workers.Complete(t.Context(), &carillonv1.CompleteRequest{Items: []*carillonv1.CompleteItem{
		{ExecutionId: "\xff"},
		{ExecutionId: hot.ExecutionId, LeaseToken: hot.LeaseToken, Logs: line(2), Outcome: &carillonv1.CompleteItem_Failed{Failed: failed}},
	}}))

	cold := s.claimOne(&carillonv1.JobSpec{})
	must(workers.HeartbeatExecution(t.Context(), &carillonv1.HeartbeatExecutionRequest{
		Id: cold.ExecutionId, LeaseToken: cold.LeaseToken, Logs: line(1),
	}))
	must(workers.CompleteExecution(t.Context(), &carillonv1.CompleteExecutionRequest{
		Id: cold.ExecutionId, LeaseToken: cold.LeaseToken, Logs: line(2), Outcome: &carillonv1.CompleteExecutionRequest_Failed{Failed: failed},
	}))

	ids := []string{hot.ExecutionId, cold.ExecutionId}
	for path, bad := range map[string]string{"/v1/workers/complete": "\xff", carillonv1connect.WorkerServiceCompleteProcedure: `\udcff`} {
		lease := s.claimOne(&carillonv1.JobSpec{})
		item := fmt.Sprintf(`{"executionId": %q, "leaseToken": %q, "failed": {"error": "a?b", "errorType": "?", "nonRetryable": true},
			"logs": [{"number": 1, "text": "?"}, {"number": 2, "text": "c?d"}]}`, lease.ExecutionId, lease.LeaseToken)
		a.want(a.do("POST", path, strings.ReplaceAll(`{"items": [`+item+`], "worker": "?"}`, "?", bad)), 400, "worker")
		a.want(a.do("POST", path, strings.ReplaceAll(`{"items": [`+item+`]}`, "?", bad)), 200)
		ids = append(ids, lease.ExecutionId)
	}

	for _, id := range ids {
		if e := s.execution(id); e.State != carillonv1.ExecutionState_EXECUTION_STATE_DEAD || e.Error != "a\uFFFDb" {
			t.Errorf("the execution is %v", e)
		}
		if logs := s.wantLogs(&carillonv1.GetExecutionLogsRequest{Id: id}, "1.1 1.2"); logs.Lines[1].Text != "c\uFFFDd" {
			t.Errorf("the log is %v", logs)
		}
	}
}

func TestStoredInvalidUTF8IsReplacedInEveryProtocol(t *testing.T) {
	s := newScene(t, 1)
	a := newAPI(t, s.b, Options{})
	s.b.fail = func(_ uint32, cmd *storagev1.Command) error {
		for _, job := range cmd.GetCreateJobs().GetItems() {
			job.Template.Headers = []*storagev1.KeyValue{{Key: "k", Value: "a\xffb"}}
			job.Labels = job.Template.Headers
		}
		return nil
	}
	// These clients have the standard codecs, which refuse invalid UTF-8.
	for _, encoding := range []string{"proto", "json"} {
		s.create(&carillonv1.JobSpec{Id: encoding, Payload: []byte("\xff"), Schedule: in(0)})
		s.b.pass(1)
		client := testnet.RPCClient(a.client, a.url, connecthttp.WithSendCodec(encoding))
		jobs, workers := carillonv1connect.NewJobServiceClient(client), carillonv1connect.NewWorkerServiceClient(client)
		job := must(jobs.GetJob(t.Context(), &carillonv1.GetJobRequest{Id: encoding})).Job
		listed := must(jobs.ListJobs(t.Context(), &carillonv1.ListJobsRequest{IdPrefix: encoding})).Jobs[0]
		lease := must(workers.Claim(t.Context(), &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"default"}})).Leases[0]
		for _, values := range []map[string]string{job.Headers, listed.Labels, lease.Headers} {
			if values["k"] != "a\uFFFDb" {
				t.Errorf("%s: got %q", encoding, values)
			}
		}
		if string(lease.Payload) != "\xff" {
			t.Errorf("%s: the payload is %q", encoding, lease.Payload)
		}
	}
	a.want(a.do("GET", "/v1/jobs", ""), 200, "a\uFFFDb")
}
