package rpc

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

const failsPermanently = `"failed":{"error":"secret error","nonRetryable":true}`

// runNext claims one execution of a queue, reports an outcome and returns its id.
func (g *guardedScene) runNext(queue, outcome string) string {
	g.t.Helper()
	g.b.pass(1)
	leases := g.claimAs("admin", queue, "")
	if len(leases) != 1 {
		g.t.Fatalf("claimed %v in %s", leases, queue)
	}
	g.as("admin", "POST /v1/executions/"+leases[0].ExecutionID+"/complete", fmt.Sprintf(`{"leaseToken":%q,%s}`, leases[0].LeaseToken, outcome), 200)
	return leases[0].ExecutionID
}

// fanOuts returns the step "list", and n steps that run for each of its items.
func fanOuts(n int, parallelism uint32) []*carillonv1.Step {
	steps := []*carillonv1.Step{{Name: "list"}}
	for i := range n {
		steps = append(steps, &carillonv1.Step{Name: fmt.Sprint("each", i), After: []string{"list"}, ForEach: "list", Parallelism: parallelism})
	}
	return steps
}

// stepEdge is the largest value of a setting in a workflow's only step, and one more.
func stepEdge(field string, most int, set func(*carillonv1.Step, int)) edge {
	return jobEdge("job.steps[0]"+field, most, most+1, func(j *carillonv1.JobSpec, n int) {
		j.Steps = []*carillonv1.Step{{Name: "a"}}
		set(j.Steps[0], n)
	})
}

// stepOverhead is what a step with a one-letter name stores in addition to a large payload.
const stepOverhead = 9

func stepEdges() []edge {
	type step = *carillonv1.Step
	return []edge{
		jobEdge("job.steps[100]", 100, 101, func(j *carillonv1.JobSpec, n int) { j.Steps = fanOuts(n-1, 0) }),
		stepEdge("", bound.MaxWorkflowBytes-stepOverhead, func(s step, n int) { s.Payload = make([]byte, n) }),
		stepEdge(".queue", 128, func(s step, n int) { s.Queue = chars(n) }),
		stepEdge(".priority", 9, func(s step, n int) { s.Priority = new(uint32(n)) }),
		stepEdge(".content_type", 256, func(s step, n int) { s.ContentType = chars(n) }),
		stepEdge(".headers[h]", 4096, func(s step, n int) { s.Headers = map[string]string{"h": chars(n)} }),
		stepEdge(".retry.max_attempts", 1000, func(s step, n int) { s.Retry = &carillonv1.RetryPolicy{MaxAttempts: uint32(n)} }),
		stepEdge(".lease", 86_400, func(s step, n int) { s.Lease = &durationpb.Duration{Seconds: int64(n)} }),
		stepEdge(".attempt_timeout", 30*86_400, func(s step, n int) { s.AttemptTimeout = &durationpb.Duration{Seconds: int64(n)} }),
	}
}

// Case W1.
func TestTheErrorForAnInvalidOrForbiddenWorkflowNamesTheStep(t *testing.T) {
	g := newGuardedScene(t)
	g.as("producer", "PUT /v1/jobs/a", `{`+hourlyInMail+`}`, 200)
	for fault, status := range map[string]int{
		`"queue":"billing"`: 403, `"queue":"*"`: 400, `"after":["last"]`: 400, `"after":["unknown"]`: 400, `"forEach":"first"`: 400,
		`"when":"failed"`: 400, `"lease":"1ms"`: 400, `"headers":{"carillon-item":"1"}`: 400,
		`"payloadText":"a","payloadJson":1`: 400, `"after":["first"],"payloadFrom":["first"],"payloadText":""`: 400,
	} {
		steps := `"steps":[{"name":"first"},{"name":"culprit",` + fault + `},{"name":"last","after":["culprit"]}]}`
		job := `{` + hourlyInMail + `,` + steps
		for call, body := range map[string]string{
			"POST /v1/jobs": job, "PUT /v1/jobs/b": job, "PUT /v1/jobs/b?validateOnly=true": job, "PATCH /v1/jobs/a?tenant=acme": `{` + steps,
		} {
			shows(t, g.as("producer", call, body, status), `step \"culprit\"`)
		}
		const item = `{"job":{"tenant":"acme","queue":"mail","sequenceKey":"k"`
		batch := `{"items":[` + item + `,` + steps + `},` + item + `}}]}`
		shows(t, g.as("producer", "POST /v1/jobs:batchCreate", batch, 200), `step \"culprit\"`, `"field":"sequence_key"`)
	}
}

func TestAWorkflowIsReturnedAsItWasGiven(t *testing.T) {
	g := newGuardedScene(t)
	const job = `{"id":"a","schedule":{"cron":"@hourly"},"steps":[{"name":"a","payloadJson":{"n": 1},"priority":0,"retry":{"maxAttempts":5}},
		{"name":"b","after":["a"],"when":"failed","payloadText":"","retry":{"firstDelay":"2h"}},{"name":"c","retry":{}%s}]}`
	const want = `"steps":[{"name":"a","priority":0,"payloadJson":{"n":1},"retry":{"maxAttempts":5}},` +
		`{"name":"b","after":["a"],"when":"STEP_CONDITION_FAILED","payload":"","retry":{"firstDelay":"7200s"}},{"name":"c","retry":{}}]`
	g.as("admin", "POST /v1/jobs", fmt.Sprintf(job, `,"when":"succeeded"`), 200)
	g.as("admin", "POST /v1/jobs", fmt.Sprintf(job, ""), 200)
	shows(t, g.as("admin", "POST /v1/jobs", fmt.Sprintf(job, `,"queue":"q"`), 409), `"steps"`)
	shows(t, g.as("admin", "GET /v1/jobs/a?payloadFormat=json", "", 200), want)

	spec := &carillonv1.JobSpec{}
	if err := spec.UnmarshalVT(must((&carillonv1.JobSpec{Schedule: hourly(), Steps: g.job("a").Steps}).MarshalVT())); err != nil {
		t.Fatal(err)
	}
	for _, outcome := range []carillonv1.PutOutcome{carillonv1.PutOutcome_PUT_OUTCOME_UNCHANGED, carillonv1.PutOutcome_PUT_OUTCOME_CHANGED} {
		for _, dryRun := range []bool{true, false} {
			res := must(g.PutJob(t.Context(), &carillonv1.PutJobRequest{Id: "a", Job: spec, ValidateOnly: dryRun}))
			if res.Outcome != outcome || !proto.Equal(&carillonv1.Job{Steps: res.Job.Steps}, &carillonv1.Job{Steps: spec.Steps}) {
				t.Errorf("with validate_only %t, got %v, want %s", dryRun, res, outcome)
			}
		}
		spec.Steps[0].Retry.MaxAttempts = 0 // it then follows the queue's policy
	}
	shows(t, g.as("admin", "PATCH /v1/jobs/a?updateMask=steps,labels.k", `{"steps":[{"name":"z"}]}`, 200), `"steps":[{"name":"z"}]`)
	if g.as("admin", "PATCH /v1/jobs/a?updateMask=steps", `{}`, 200); len(g.job("a").Steps) > 0 {
		t.Error("the steps were not removed")
	}
}

func TestOnlyWorkflowsReserveTheHeadersOfSteps(t *testing.T) {
	g := newGuardedScene(t)
	const header, steps = `"headers":{"carillon-step":"x"}`, `"steps":[{"name":"a"}]`
	g.as("admin", "POST /v1/jobs", `{`+header+`,`+steps+`}`, 400)
	g.as("admin", "PUT /v1/jobs/a", `{"schedule":{"every":"1h"},`+header+`}`, 200)
	g.as("admin", "PATCH /v1/jobs/a?idempotencyKey=k", `{`+header+`}`, 200)
	g.as("admin", "PATCH /v1/jobs/a", `{`+steps+`}`, 400)
	g.as("admin", "PATCH /v1/jobs/a?updateMask=steps,headers", `{`+steps+`}`, 200)
	g.as("admin", "PATCH /v1/jobs/a", `{`+header+`}`, 400)
	g.as("admin", "PATCH /v1/jobs/a?idempotencyKey=k", `{`+header+`}`, 200)
}

func TestAWorkflowAndItsPayloadMustFitIntoOneCommand(t *testing.T) {
	s := newScene(t, 1)
	s.jobHandlers.MaxPayload = limits.LargestMaxPayloadBytes
	steps := []*carillonv1.Step{{Name: "a", Payload: make([]byte, bound.MaxWorkflowBytes-stepOverhead)}}
	tooLarge := make([]byte, limits.LargestMaxPayloadBytes-bound.MaxWorkflowBytes+1)
	s.create(&carillonv1.JobSpec{Id: "a", Schedule: hourly(), Steps: steps, Payload: tooLarge[1:]})
	wantViolation(t, job(func(j *carillonv1.JobSpec) { j.Steps, j.Payload = steps, tooLarge })(s.testServer), "job.payload")
	wantViolation(t, errorAlone(s.UpdateJob(t.Context(), &carillonv1.UpdateJobRequest{Id: "a", Job: &carillonv1.JobPatch{Payload: tooLarge}})), "job.payload")
}

// createRun creates a one-shot workflow that is due in a millisecond, and returns the id of its run.
func (s *scene) createRun(steps []*carillonv1.Step) string {
	r := s.create(&carillonv1.JobSpec{Id: "flow", Schedule: in(time.Millisecond), Steps: steps})
	return fmt.Sprintf("default~flow~%d~s~%d", r.Incarnation, r.NextTime.AsTime().UnixMilli())
}

func TestListStepsFollowsAWorkflowRun(t *testing.T) {
	g := newGuardedScene(t)
	run := g.createRun(fanOuts(1, 1))
	list := "GET /v1/executions/" + run + "/steps"
	for _, change := range []string{"pause", "resume"} {
		g.as("admin", "POST /v1/jobs/flow/"+change, `{}`, 200)
		shows(t, g.as("admin", list, "", 200), `"name":"list","state":"STEP_STATE_PENDING"`, `"stepCount":2`)
	}
	first := g.runNext("default", `"succeeded":{"resultJson":[1,2]}`)
	shows(t, g.as("admin", list+"?payloadFormat=json", "", 200), `"resultJson":[1,2]`, `"executionId":"`+first, `"items":2,"active":1`)
	shows(t, g.as("admin", "GET /v1/executions?state=EXECUTION_STATE_RUNNING", "", 200), `"id":"`+run)
	shows(t, g.as("admin", "GET /v1/executions?kind=step&state=succeeded", "", 200), first)
	failed, last := g.runNext("default", failsPermanently), g.runNext("default", `"succeeded":{}`)
	if e := g.execution(failed); e.RunId != run || e.Step != "each0" || e.Item == nil || *e.Item != 0 || e.Lateness != nil || e.MaxAttempts != 20 {
		t.Errorf("the first item is %v", e)
	}
	if e := g.execution(run); e.State != carillonv1.ExecutionState_EXECUTION_STATE_DEAD || e.MaxAttempts != 0 || g.execution(first).Item != nil {
		t.Errorf("the run is %v, and its first step %v", e, g.execution(first))
	}
	for req, want := range map[*carillonv1.ListStepsRequest][]string{
		{Id: run, PageSize: 1}: {first, failed, last}, {Id: first, Step: "each0"}: {failed, last}, {Id: run, FailedOnly: true}: {failed},
	} {
		var got []string
		for more := true; more; more = req.PageToken != "" {
			res := must(g.ListSteps(t.Context(), req))
			for _, e := range res.Executions {
				got = append(got, e.Id)
			}
			req.PageToken = res.NextPageToken
		}
		if !slices.Equal(got, want) {
			t.Errorf("%v lists %s, want %s", req, got, want)
		}
	}
	token := must(g.ListSteps(t.Context(), &carillonv1.ListStepsRequest{Id: run, PageSize: 1})).NextPageToken
	for _, query := range []string{"?step=unknown", "?pageSize=1001", "?failedOnly=true&pageToken=" + token} {
		g.as("admin", list+query, "", 400)
	}
	g.as("admin", "GET /v1/executions/default~none~1~s~1/steps", "", 404)
	g.as("admin", "GET /v1/executions/"+g.plantDead("acme", "mail", "plain")+"/steps", "", 412)
}

func TestAWorkflowRunIsRequeuedAndCancelledAsAWhole(t *testing.T) {
	g := newGuardedScene(t)
	run := g.createRun(fanOuts(1, 0))
	step := g.runNext("default", failsPermanently)
	const requeue = "POST /v1/dead-letters/requeue"
	shows(t, g.as("admin", requeue, `{"executionIds":["`+step+`"]}`, 412), "use the id of its run")
	for _, change := range []string{`"toQueue":"other"`, `"payloadText":"new"`} {
		shows(t, g.as("admin", requeue, `{"executionIds":["`+run+`"],`+change+`}`, 412), "original definition")
	}
	g.as("admin", requeue, `{"executionIds":["`+run+`"]}`, 200)
	lease := g.claimAll()[0]
	shows(t, g.as("admin", "POST /v1/executions/"+run+"/cancel", `{}`, 200), "EXECUTION_STATE_RUNNING", `"cancelRequested":true`)
	must(g.finish(lease, &carillonv1.Succeeded{Result: []byte("3")}))
	shows(t, g.as("admin", "GET /v1/executions/"+run+"/steps", "", 200), "EXECUTION_STATE_CANCELLED", `"name":"each0","state":"STEP_STATE_CANCELLED"`)
}

func TestAWorkflowStepWithTooManyItemsFails(t *testing.T) {
	for items, state := range map[int]string{bound.MaxRunItems: "RUNNING", bound.MaxRunItems + 1: "FAILED"} {
		g := newGuardedScene(t)
		run := g.createRun(fanOuts(1, 1))
		g.runNext("default", fmt.Sprintf(`"succeeded":{"resultJson":%d}`, items))
		shows(t, g.as("admin", "GET /v1/executions/"+run+"/steps", "", 200), `"name":"each0","state":"STEP_STATE_`+state)
	}
}
