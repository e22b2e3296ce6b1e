package rpc

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// journalItems returns a RecordJournal request in JSON. Each entry has the remaining fields of one item.
func journalItems(lease *carillonv1.Lease, entries ...string) string {
	items := make([]string, len(entries))
	for i, entry := range entries {
		items[i] = fmt.Sprintf(`{"executionId":%q,"leaseToken":%q,%s}`, lease.ExecutionId, lease.LeaseToken, entry)
	}
	return `{"items":[` + strings.Join(items, ",") + `]}`
}

func (s *scene) recordEntries(lease *carillonv1.Lease, entries ...string) []*carillonv1.RecordJournalResult {
	req := &carillonv1.RecordJournalRequest{}
	must(0, protojson.Unmarshal([]byte(journalItems(lease, entries...)), req))
	return must(s.RecordJournal(s.t.Context(), req)).Results
}

// suspendAt creates a job whose handler waits for the entry "x", and returns its execution's id.
func (s *scene) suspendAt(jobID, entry string) string {
	lease := s.claimOne(&carillonv1.JobSpec{Id: jobID})
	s.recordEntries(lease, `"name":"x",`+entry)
	must(s.finish(lease, &carillonv1.Snoozed{Awaits: []string{"x"}}))
	return lease.ExecutionId
}

func numberedTexts(format string, n int) (texts []string) {
	for i := range n {
		texts = append(texts, fmt.Sprintf(format, i))
	}
	return texts
}

func TestAHandlerWaitsForASignalOverRESTAndGRPC(t *testing.T) {
	s := newScene(t, 2)
	a, first := newAPI(t, s.b, Options{}), s.claimOne(&carillonv1.JobSpec{Id: "order"})
	const wait = `"name":"approval","wait":{"signals":["approved"]}`
	path := "/v1/executions/" + first.ExecutionId
	a.want(a.do("POST", "/v1/workers/journal", journalItems(first, `"name":"charge","run":{"resultJson":{"n": 1}}`, wait)), 200, "PENDING")
	a.want(a.do("POST", path+"/complete", `{"leaseToken":"`+first.LeaseToken+`","snoozed":{"awaits":["approval"]}}`), 200, "RETRYING")
	if e := s.execution(first.ExecutionId); e.Suspension.GetName() != "approval" || e.NextTime != nil || !e.HasJournal {
		t.Errorf("the suspended execution is %v", e)
	}
	a.want(a.do("POST", "/v1/workers/journal", journalItems(first, wait)), 200, `"leaseLost":true`)
	a.want(a.do("POST", path+"/load-journal", `{"leaseToken":"`+first.LeaseToken+`"}`), 412, "the lease has ended")

	receipt := a.json(a.do("POST", "/v1/jobs/order/signal", `{"name":"approved","payloadJson":[true]}`))
	s.b.pass(1000)
	a.want(a.do("POST", path+"/signal", `{"name":"approved","payloadText":"[true]"}`), 200, first.ExecutionId, fmt.Sprint(receipt["createTime"]))
	a.want(a.do("POST", path+"/signal", `{"name":"approved"}`), 409, "payload")

	second, grpc := s.claimAll()[0], carillonv1connect.NewJournalServiceClient(testnet.RPCClient(a.client, a.url, connecthttp.WithGRPC()))
	loaded := must(grpc.LoadJournal(t.Context(), &carillonv1.LoadJournalRequest{Id: second.ExecutionId, LeaseToken: second.LeaseToken}))
	if entries := loaded.Entries; first.HasJournal || !second.HasJournal || len(entries) != 2 || string(entries[0].Result) != `{"n":1}` {
		t.Errorf("the lease %v has the journal %v", second, entries)
	}
	a.want(a.do("POST", "/v1/workers/journal", `{"payloadFormat":"json",`+journalItems(second, wait)[1:]), 200, `"resultJson":[true]`)
	must(s.finish(second, &carillonv1.Succeeded{}))
	a.want(a.do("GET", path+"/journal?payloadFormat=json", ""), 200, `"resultJson":{"n":1}`, `"totalEntries":3`)
	a.want(a.do("POST", path+"/signal", `{"name":"late"}`), 412, "has ended")
}

func TestAnInvalidJournalItemFailsAloneAndNamesItsField(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{})
	for _, c := range [][2]string{
		{"name", `"run":{}`},
		{"name", `"name":"a\n","run":{}`},
		{"name", `"name":"` + strings.Repeat("x", 129) + `","run":{}`},
		{"name", `"name":"good","sleep":{"duration":"1s"}`},
		{"entry", `"name":"a"`},
		{"run.result", `"name":"a","run":{"resultText":"` + strings.Repeat("x", limits.MaxResultBytes+1) + `"}`},
		{"run.result_json", `"name":"a","run":{"resultJson":"{"}`},
		{"sleep", `"name":"a","sleep":{}`},
		{"sleep", `"name":"a","sleep":{"duration":"1s","until":"2027-01-01T00:00:00Z"}`},
		{"sleep.duration", `"name":"a","sleep":{"duration":"-1s"}`},
		{"wait", `"name":"a","wait":{}`},
		{"wait", `"name":"a","wait":{"signals":[` + strings.Join(numberedTexts(`"%d"`, 101), ",") + `]}`},
		{"wait.signals", `"name":"a","wait":{"signals":[""]}`},
		{"wait.children", `"name":"a","wait":{"children":["good"]}`},
		{"child.id", `"name":"a","child":{"id":"b"}`},
		{"child.tenant", `"name":"a","child":{"tenant":"other"}`},
		{"child.unique_key", `"name":"a","child":{"uniqueKey":"k"}`},
		{"child.schedule", `"name":"a","child":{"schedule":{"every":{"interval":"60s"}}}`},
		{"child.queue", `"name":"a","child":{"queue":"a b"}`},
	} {
		results := s.recordEntries(lease, `"name":"good","run":{}`, c[1])
		if err := results[1].Error; results[0].Entry == nil || err.GetCode() != "invalid_argument" || err.Field != c[0] {
			t.Errorf("%.80s: got %v, want a violation of %s", c[1], results, c[0])
		}
	}
	for _, n := range []int{0, limits.MaxJournalItems + 1} {
		wantViolation(t, errorAlone(s.RecordJournal(t.Context(), &carillonv1.RecordJournalRequest{Items: make([]*carillonv1.RecordJournalItem, n)})), "items")
	}
	wantViolation(t, errorAlone(s.finish(lease, &carillonv1.Snoozed{Awaits: numberedTexts("%d", 1001)})), "snoozed.awaits")
	wantViolation(t, errorAlone(s.finish(lease, &carillonv1.Snoozed{Awaits: []string{"good"}, Delay: in(0).GetDelay()})), "snoozed.awaits")
	wantViolation(t, errorAlone(s.finish(lease, &carillonv1.Snoozed{AwaitsAll: true})), "snoozed.awaits_all")
}

func TestResponsesWithLargeJournalValuesStayWithinTheLimitOfGRPC(t *testing.T) {
	const n, limit = 17, 4 << 20
	s := newScene(t, 1)
	lease := s.claimOne(&carillonv1.JobSpec{})
	entries := numberedTexts(`"name":"%d","run":{"resultText":"`+strings.Repeat("x", limits.MaxResultBytes)+`"}`, n)
	s.recordEntries(lease, entries...)
	for _, repeated := range [][]string{entries, numberedTexts(`"name":"%d","run":{}`, n)} {
		res := &carillonv1.RecordJournalResponse{Results: s.recordEntries(lease, repeated...)}
		if err := res.Results[n-1].Error; res.SizeVT() > limit || !res.Results[0].Duplicate || err.GetCode() != "unavailable" || err.RetryAfter == nil {
			t.Errorf("the response has %d bytes, and its last error is %v", res.SizeVT(), err)
		}
	}
	req := &carillonv1.LoadJournalRequest{Id: lease.ExecutionId, LeaseToken: lease.LeaseToken}
	first := must(s.LoadJournal(t.Context(), req))
	req.PageToken = first.NextPageToken
	last := must(s.LoadJournal(t.Context(), req))
	var names []string
	for _, e := range slices.Concat(first.Entries, last.Entries) {
		names = append(names, e.Name)
	}
	if proto.Size(first) > limit || last.NextPageToken != "" || !slices.Equal(names, numberedTexts("%d", n)) {
		t.Errorf("the first page has %d bytes, and both have %q", proto.Size(first), names)
	}
	page := must(s.GetJournal(t.Context(), &carillonv1.GetJournalRequest{Id: lease.ExecutionId, PageSize: 2}))
	if len(page.Entries) != 2 || page.TotalEntries != n || page.NextPageToken == "" {
		t.Errorf("a page has %d of %d entries", len(page.Entries), page.TotalEntries)
	}
}

func TestWaitsAndSuspensionsAreSplitByTheRowsThatTheyRead(t *testing.T) {
	s := newScene(t, 1)
	s.b.fail = func(_ uint32, cmd *storagev1.Command) error {
		if fsm.CommandRows(cmd) == bound.MaxBatch {
			t.Error("a command has too many rows")
		}
		return nil
	}
	req := &carillonv1.CompleteRequest{}
	for range 2 {
		lease := s.claimOne(&carillonv1.JobSpec{})
		s.recordEntries(lease, numberedTexts(`"name":"w%d","wait":{"signals":[`+strings.Join(numberedTexts(`"%d"`, 100), ",")+`]}`, 11)...)
		s.recordEntries(lease, numberedTexts(`"name":"%d","sleep":{"duration":"60s"}`, 600)...)
		req.Items = append(req.Items, &carillonv1.CompleteItem{
			ExecutionId: lease.ExecutionId, LeaseToken: lease.LeaseToken,
			Outcome: &carillonv1.CompleteItem_Snoozed{Snoozed: &carillonv1.Snoozed{Awaits: numberedTexts("%d", 600)}},
		})
	}
	for _, result := range must(s.Complete(t.Context(), req)).Results {
		if result.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_RETRYING {
			t.Errorf("got %v", result)
		}
	}
}

func TestAChildIsNotShedButNeedsQuota(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	parent := s.claimOne(&carillonv1.JobSpec{Tenant: "acme"})
	s.b.strained = map[string]uint32{"default": 10}
	s.recordEntries(parent, `"name":"a","child":{}`)
	for full, hasHint := range map[string]bool{"too many jobs": false, backend.DiskReserveReason("n1"): true} {
		s.b.full = map[string]string{"acme": full}
		got := s.recordEntries(parent, `"name":"a","child":{}`, `"name":"b","child":{}`, `"name":"c","run":{}`)
		if !got[0].Duplicate || got[1].Error.GetCode() != "resource_exhausted" || (got[1].Error.RetryAfter != nil) != hasHint || got[2].Entry == nil {
			t.Errorf("%s: %v", full, got)
		}
	}
	s.b.pass(1)
	child := s.execution(s.claimAll()[0].ExecutionId)
	if child.Tenant != "acme" || child.ParentId != parent.ExecutionId || child.ChildName != "a" || child.MaxAttempts != limits.DefaultAttempts {
		t.Errorf("the child is %v", child)
	}
}

func TestAnEarlySignalFollowsItsJob(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	a := newAPI(t, s.b, Options{})
	s.create(&carillonv1.JobSpec{Id: "a", Schedule: in(time.Hour)})
	path := fmt.Sprint("/v1/executions/", a.json(a.do("POST", "/v1/jobs/a/signal", `{"name":"waiting"}`))["executionId"])
	a.json(a.do("POST", "/v1/jobs/a/pause", `{}`))
	a.json(a.do("POST", "/v1/jobs/a/signal", `{"name":"paused"}`))
	a.json(a.do("POST", path+"/signal", `{"name":"paused, by id"}`))
	a.want(a.do("GET", path+"/journal", ""), 200, `"totalEntries":3`)
	a.json(a.do("POST", "/v1/jobs/a/resume", `{}`))
	a.json(a.do("PATCH", "/v1/jobs/a", `{"schedule":{"delay":"1s"}}`))
	a.want(a.do("POST", path+"/signal", `{"name":"old id"}`), 404, "rescheduled")

	s.b.fail = func(id uint32, _ *storagev1.Command) error { // the job fires between the lookup and the proposal
		s.b.fail, s.b.now = nil, s.b.now+1000
		s.b.shard(id).apply(s.b.now, &storagev1.Command{Advance: &storagev1.Advance{Limit: 1}})
		return nil
	}
	must(s.SignalJob(t.Context(), &carillonv1.SignalJobRequest{Id: "a", Name: "moved"}))
	a.want(a.do("GET", "/v1/executions/"+s.claimAll()[0].ExecutionId+"/journal", ""), 200, `"totalEntries":4`)

	s.create(&carillonv1.JobSpec{Id: "hourly", Schedule: hourly()})
	a.want(a.do("POST", "/v1/jobs/hourly/signal", `{"name":"a"}`), 412, "recurring")
	a.want(a.do("POST", "/v1/jobs/none/signal", `{"name":"a"}`), 404, "no job")
	a.want(a.do("POST", "/v1/jobs/a/signal", `{}`), 400, "name")
}

func TestADeadLetterTakesSignalsAndForgetsEntries(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	lease := s.claimOne(&carillonv1.JobSpec{Id: "a"})
	s.recordEntries(lease, `"name":"x","run":{}`, `"name":"y","run":{}`)
	must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
	s.wantWarning(s.step(func(ctx context.Context) error {
		return errorAlone(s.SignalJob(ctx, &carillonv1.SignalJobRequest{Id: "a", Name: "go"}))
	}), "execution_dead", "requeue "+lease.ExecutionId)
	forget := func(names ...string) error {
		return errorAlone(s.RequeueDeadLetters(t.Context(), &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{lease.ExecutionId}, Forget: names}))
	}
	wantViolation(t, forget(numberedTexts("%d", limits.MaxForgotten+1)...), "forget")
	wantCode(t, forget(numberedTexts("%d", limits.MaxForgotten)...), connect.CodeFailedPrecondition)
	must(0, forget("y", "x", "y"))
	if got := s.execution(lease.ExecutionId).Requeues[0].Forgotten; !slices.Equal(got, []string{"x", "y"}) {
		t.Errorf("forgot %q", got)
	}
}

func TestASuspensionIsExplained(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	for _, c := range []struct{ job, entry, reason, message, command string }{
		{"a", `"sleep":{"duration":"3600s"}`, "SLEEPING", `sleeping at "x" until 2026-01-01T01:00:00Z`, "executions journal default~a~"},
		{"b", `"wait":{"signals":["it's ok"]}`, "SIGNAL", `the signal "it's ok".`, `jobs signal --tenant default b 'it'\''s ok'`},
		{"c", `"wait":{"signals":["-a","b"],"timeout":"60s"}`, "SIGNAL", `or the signal "b", at most until`, "default -- c -a"},
		{"d", `"child":{}`, "CHILDREN", "waiting for a child job.", "executions journal default~d~"},
	} {
		s.suspendAt(c.job, c.entry)
		got := s.explain(c.job).Explanations[0]
		shows(t, fmt.Sprintln(got.Reason, got.Blocking, got.Message, got.Command), c.reason+" false", c.message, c.command)
	}
	s.b.pass(1)
	shows(t, s.explain(s.claimAll()[0].JobId).Explanations[0].Message, `the child "x" of execution default~d~`)
}

func TestSuspendedExecutionsAreCountedAndListedApartFromRetries(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	a, suspended := newAPI(t, s.b, Options{}), s.suspendAt("a", `"wait":{"signals":["go"]}`)
	failed := s.claimOne(&carillonv1.JobSpec{})
	must(s.finish(failed, &carillonv1.Failed{}))
	for filter, want := range map[bool]string{true: suspended, false: failed.ExecutionId} {
		if got := must(s.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{Suspended: &filter})).Executions; len(got) != 1 || got[0].Id != want {
			t.Errorf("suspended=%t lists %v", filter, got)
		}
	}
	a.want(a.do("GET", "/v1/queues/default?withCounts=true", ""), 200, `"retrying":"1"`, `"suspended":"1"`)
	s.b.cluster.Shards = []backend.ShardStatus{{ID: 1, Retrying: 3, Suspended: 1}, {ID: 2, Retrying: 4, Suspended: 4}}
	a.want(a.do("GET", "/v1/cluster", ""), 200, `"retrying":"2"`, `"suspended":"5"`)
	s.wantWarning(s.step(func(ctx context.Context) error {
		return errorAlone(s.services.backlog.RetryExecution(ctx, &carillonv1.RetryExecutionRequest{Id: suspended}))
	}), "execution_suspended")
}
