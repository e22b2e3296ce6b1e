package node

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"reflect"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/maintenance"
	"github.com/carillon-scheduler/carillon/node/split"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

type jsonObject = map[string]any

// startVirtualSplitNode starts a node with one shard and a virtual clock. However busy the machine is, it sheds no load and expires
// no lease, so its callers need no retries.
func startVirtualSplitNode(t *testing.T) *splitNode {
	cfg := splitConfigs(t, 1)[0]
	cfg.VirtualClock, cfg.MaxPayloadBytes, cfg.VerifyCPUPercent = march, 1<<20, 100
	return startSplitNodes(t, cfg)[0]
}

func (n *splitNode) splitCompletely(id uint32) {
	n.t.Helper()
	n.begin(id)
	n.awaitPhase(backend.SplitDone)
}

func dueIn(delay string) jsonObject { return jsonObject{"delay": delay} }

// batch makes a call whose items must all succeed, and returns their results.
func (n *splitNode) batch(path string, request jsonObject) []any {
	n.t.Helper()
	results := n.must("POST", path, request)["results"].([]any)
	for _, result := range results {
		if failure := result.(jsonObject)["error"]; failure != nil {
			n.t.Fatalf("%s: %v", path, failure)
		}
	}
	return results
}

// createBatch creates splitJobs jobs, whose ids derive from the request's.
func (n *splitNode) createBatch(requestID string, job jsonObject) []any {
	n.t.Helper()
	items := make([]jsonObject, splitJobs)
	for i := range items {
		items[i] = jsonObject{"job": job}
	}
	return n.batch("/v1/jobs:batchCreate", jsonObject{"requestId": requestID, "items": items})
}

// claimTokens returns the lease tokens of a claim by execution.
func (n *splitNode) claimTokens(claimID, wait string) map[string]any {
	n.t.Helper()
	leases, _ := n.must("POST", "/v1/workers/claim", jsonObject{
		"worker": "w", "claimId": claimID, "queues": []string{"default"}, "maxExecutions": 100, "wait": wait, "lease": "3600s",
	})["leases"].([]any)
	tokens := map[string]any{}
	for _, lease := range leases {
		tokens[lease.(jsonObject)["executionId"].(string)] = lease.(jsonObject)["leaseToken"]
	}
	return tokens
}

func (n *splitNode) heartbeatAndComplete(tokens map[string]any) {
	n.t.Helper()
	var items []jsonObject
	for id, token := range tokens {
		items = append(items, jsonObject{"executionId": id, "leaseToken": token})
	}
	for i, result := range n.batch("/v1/workers/heartbeat", jsonObject{"items": items}) {
		if result.(jsonObject)["status"] != "HEARTBEAT_STATUS_OK" {
			n.t.Fatalf("heartbeat: %v", result)
		}
		items[i]["succeeded"] = jsonObject{}
	}
	for range 2 { // the second call is a retry
		n.batch("/v1/workers/complete", jsonObject{"items": items})
	}
}

func TestRetriedCreatesAndClaimsGetTheSameResultsAcrossTwoSplits(t *testing.T) {
	n := startVirtualSplitNode(t)
	createKeyed := func() []any {
		var items []jsonObject
		for i := range splitJobs {
			for _, kind := range []string{"id", "uniqueKey", "debounceKey"} {
				key := fmt.Sprint(kind, i)
				items = append(items, jsonObject{"idempotencyKey": key, "job": jsonObject{kind: key, "schedule": dueIn("1s")}})
			}
		}
		return n.batch("/v1/jobs:batchCreate", jsonObject{"items": items})
	}
	receipts, claims := createKeyed(), map[string]map[string]any{}
	for _, parent := range []uint32{1, 3} {
		n.createBatch(fmt.Sprint("before", parent), jsonObject{"schedule": dueIn("1s")})
		n.advance(time.Second)
		claimID := fmt.Sprint("claim", parent)
		claims[claimID] = n.claimTokens(claimID, "20s")
		n.splitCompletely(parent)
		if again := createKeyed(); !reflect.DeepEqual(again, receipts) {
			t.Errorf("after the split of shard %d the receipts are\n%v, want\n%v", parent, again, receipts)
		}
		for id, tokens := range claims {
			if again := n.claimTokens(id, "20s"); !maps.Equal(again, tokens) {
				t.Errorf("after the split of shard %d, %s has the tokens\n%v, want\n%v", parent, id, again, tokens)
			}
		}
	}
	for _, tokens := range claims {
		n.heartbeatAndComplete(tokens)
	}
	n.awaitShards(2, 4, 5)
}

func TestUniqueKeysStayTakenAfterASplit(t *testing.T) {
	n := startVirtualSplitNode(t)
	create := func(want string) {
		for i := range splitJobs {
			if got := n.must("POST", "/v1/jobs", jsonObject{"uniqueKey": fmt.Sprint("key", i), "schedule": dueIn("60s")}); got["outcome"] != want {
				t.Fatalf("got %v, want %s", got, want)
			}
		}
	}
	create("CREATE_OUTCOME_CREATED")
	n.splitCompletely(1)
	create("CREATE_OUTCOME_EXISTS")
}

func TestRecurringJobsRunEachOccurrenceOnceWithRisingFencingAcrossSplits(t *testing.T) {
	n := startVirtualSplitNode(t)
	n.createBatch("hourly", jsonObject{"schedule": jsonObject{"cron": jsonObject{"lines": []string{"0 * * * *"}}}})
	fencing, ran := map[any]uint64{}, map[[2]any]bool{}
	runHour := func() {
		if fired := fmt.Sprint(n.advance(time.Hour)["fired"]); fired != fmt.Sprint(splitJobs) {
			t.Fatalf("%s of %d jobs fired", fired, splitJobs)
		}
		for range splitJobs {
			claimed := n.must("POST", "/v1/workers/claim", jsonObject{"worker": "w", "queues": []string{"default"}, "wait": "20s"})
			lease := claimed["leases"].([]any)[0].(jsonObject)
			job, occurrence := lease["jobId"], [2]any{lease["jobId"], lease["nominalTime"]}
			number, err := strconv.ParseUint(lease["fencingNumber"].(string), 10, 64)
			if err != nil || number <= fencing[job] || ran[occurrence] {
				t.Fatalf("the lease %v repeats an occurrence, or is not above the fencing number %d", lease, fencing[job])
			}
			fencing[job], ran[occurrence] = number, true
			n.heartbeatAndComplete(map[string]any{lease["executionId"].(string): lease["leaseToken"]})
		}
	}
	runHour()
	for _, parent := range []uint32{1, 3} {
		n.splitCompletely(parent)
		runHour()
	}
}

func TestCallersSeeNoErrorDuringSplits(t *testing.T) {
	n := startVirtualSplitNode(t)
	n.must("POST", "/v1/tenants", jsonObject{"name": "full", "maxPendingJobs": splitJobs})
	idle := jsonObject{"tenant": "full", "schedule": dueIn("10000000s")}
	n.createBatch("quota", idle)
	n.must("POST", "/v1/queues", jsonObject{"name": "audited"})
	var stop atomic.Bool
	var callers sync.WaitGroup
	defer callers.Wait()
	defer stop.Store(true)
	batches := 0
	for _, call := range []func(id string){
		func(id string) {
			n.createBatch(id, jsonObject{"schedule": dueIn("1s")})
			if fired := fmt.Sprint(n.advance(time.Second)["fired"]); fired != fmt.Sprint(splitJobs) {
				t.Errorf("%s of %d jobs fired", fired, splitJobs)
			}
			for left := splitJobs; left != 0; {
				tokens := n.claimTokens(fmt.Sprint(id, "-", left), "20s")
				n.heartbeatAndComplete(tokens)
				left -= len(tokens)
			}
		},
		func(string) { // it goes on to repeat its requests, so that the shard cannot outgrow the split on a slow machine
			batches++
			n.createBatch(fmt.Sprint("later", batches%50), jsonObject{"schedule": dueIn("10000000s")})
		},
		func(id string) { n.must("PATCH", "/v1/queues/audited", jsonObject{"labels": jsonObject{"call": id}}) },
		func(string) {
			if code, out := n.call("POST", "/v1/jobs", idle); code != http.StatusTooManyRequests {
				t.Errorf("a job beyond the quota: %d %v", code, out)
			}
		},
	} {
		callers.Go(func() {
			for i := 0; !stop.Load() && !t.Failed(); i++ {
				call(fmt.Sprint("call", i))
			}
		})
	}
	n.splitCompletely(1)
	n.splitCompletely(2)
}

func TestAWaitingClaimGetsTheWorkOfAChild(t *testing.T) {
	n := startVirtualSplitNode(t)
	n.must("POST", "/v1/jobs", jsonObject{"id": "hourly", "schedule": jsonObject{"cron": jsonObject{"lines": []string{"0 * * * *"}}}})
	var claim sync.WaitGroup
	claim.Go(func() {
		poll := backend.PollRequest{ClaimID: "c", Worker: "w", Queues: []string{"default"}, Max: 1, Wait: 5 * time.Minute, FirstTry: true}
		if leases, err := n.gateway.Poller.Poll(t.Context(), poll); err != nil || len(leases) != 1 {
			t.Errorf("the claim got %v, %v", leases, err)
		}
	})
	t.Cleanup(claim.Wait)
	awaitNoError(t, func() error {
		if polls := n.local.Dispatcher.Stats().Queues["default"].Polls; polls != 1 {
			return fmt.Errorf("%d claims are waiting", polls)
		}
		return nil
	})
	n.seal(n.prepare(1))
	n.advance(time.Hour)
	claim.Wait()
	if fired := fmt.Sprint(n.advance(200 * time.Hour)["fired"]); fired != "200" { // beyond the times that the parent has computed
		t.Errorf("the job fired %s times in 200 hours", fired)
	}
}

func TestAConcurrencyLimitHoldsWhileItsCoordinatorSplits(t *testing.T) {
	const limit = 5
	n := startSplitNodes(t, splitConfigs(t, 1)...)[0]
	n.succeed("POST", "/v1/queues", jsonObject{"name": "default", "concurrency": limit})
	for i := range splitJobs {
		n.succeed("POST", "/v1/jobs", jsonObject{"id": fmt.Sprint("job", i), "schedule": dueIn("0s")})
	}
	leased := map[string]any{}
	for left := splitJobs; left > 0; left-- {
		awaitNoError(t, func() error {
			if maps.Copy(leased, n.claimTokens("", "0s")); len(leased) < min(limit, left) {
				return fmt.Errorf("only %d of the remaining %d jobs run", len(leased), left)
			}
			return nil
		})
		if left == splitJobs || left == splitJobs-limit {
			n.splitCompletely(n.local.Map.ShardOf(storagev1.LimitOf_LIMIT_OF_QUEUE.String(), "default"))
			maps.Copy(leased, n.claimTokens("", "0.2s"))
		}
		if len(leased) > limit {
			t.Fatalf("%d jobs run at once", len(leased))
		}
		for id, token := range leased {
			n.heartbeatAndComplete(map[string]any{id: token})
			delete(leased, id)
			break
		}
	}
}

// sealingProposer seals a parent directly after the start and one short step of a task.
type sealingProposer struct {
	shard.Proposer
	t     *testing.T
	split shard.Split
}

func (p sealingProposer) Do(ctx context.Context, id uint32, cmd *storagev1.Command) (result.Result, error) {
	if id != p.split.Parent || cmd.StartTask == nil {
		return p.Proposer.Do(ctx, id, cmd)
	}
	outcomes := p.DoAll(ctx, []shard.Command{
		{Shard: id, Command: cmd},
		{Shard: id, Command: &storagev1.Command{StepTask: &storagev1.StepTask{Id: cmd.StartTask.Id, Limit: splitJobs / 2}}},
		{Shard: id, Command: &storagev1.Command{SealSplit: &storagev1.SealSplit{Split: split.Message(p.split)}}},
	})
	if task := outcomes[1].Result.Task; task.GetDoneCount() == 0 || task.GetFinished() {
		p.t.Errorf("the task is not under way at the seal: %v", outcomes)
	}
	return outcomes[0].Result, outcomes[0].Err
}

// interruptedTasks returns a runner whose first task is interrupted by the split of shard 1.
func (n *splitNode) interruptedTasks(t *testing.T) *maintenance.Tasks {
	failures := maintenance.NewFailures(slog.New(slog.DiscardHandler))
	tasks := maintenance.NewTasks(n.local, sealingProposer{n.gateway, t, n.prepare(1)}, nil, func() {}, failures)
	var run sync.WaitGroup
	run.Go(func() { _ = tasks.Run(t.Context()) })
	t.Cleanup(run.Wait)
	return tasks
}

// The payloads are the largest that a node accepts. Package fsm has the same test with 4 MiB.
func TestASplitDuringABulkCancellationKeepsCountsAndPayloads(t *testing.T) {
	const large = 4
	n := startVirtualSplitNode(t)
	payload := func(i int) string { return base64.StdEncoding.EncodeToString(bytes.Repeat([]byte{byte(i)}, 1<<20)) }
	for i := range large {
		for _, queue := range []string{"kept", "doomed"} {
			n.must("POST", "/v1/jobs", jsonObject{"id": fmt.Sprint(queue, i), "queue": queue, "payload": payload(i), "schedule": dueIn("60s")})
		}
	}
	n.createBatch("ready", jsonObject{"queue": "doomed", "schedule": dueIn("1s")})
	n.createBatch("pending", jsonObject{"queue": "doomed", "schedule": dueIn("60s")})
	n.advance(time.Second)
	tasks := n.interruptedTasks(t)
	for range 2 { // the second call is a retry
		got, err := tasks.RunTask(t.Context(), &storagev1.StartTask{
			Id: "cancel:r", Kind: storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS, Filter: &storagev1.Filter{Tenant: "default", Queue: "doomed"},
		})
		if err != nil || !got.Finished || got.Done != 2*splitJobs+large {
			t.Fatalf("got %+v, %v; want %d cancelled", got, err, 2*splitJobs+large)
		}
	}
	n.awaitShards(2, 3)
	if fired := fmt.Sprint(n.advance(time.Minute)["fired"]); fired != fmt.Sprint(large) {
		t.Errorf("%s jobs fired, want %d", fired, large)
	}
	for range large {
		claimed := n.must("POST", "/v1/workers/claim", jsonObject{"worker": "w", "queues": []string{"kept", "doomed"}, "wait": "20s"})
		lease := claimed["leases"].([]any)[0].(jsonObject)
		var i int
		if _, err := fmt.Sscanf(lease["jobId"].(string), "kept%d", &i); err != nil || lease["payload"] != payload(i) {
			t.Errorf("job %s was not cancelled, or has the wrong payload", lease["jobId"])
		}
	}
}

func TestASplitDuringATenantsDeletionKeepsItsCount(t *testing.T) {
	n := startVirtualSplitNode(t)
	n.createBatch("jobs", jsonObject{"tenant": "acme", "schedule": dueIn("60s")})
	tenants := maintenance.Tenants{Settings: n.settings, Tasks: n.interruptedTasks(t), Viewer: n.gateway}
	if got, err := tenants.DeleteTenant(t.Context(), "acme", backend.AnyVersion); err != nil || !got.Finished || got.Done != splitJobs {
		t.Fatalf("got %+v, %v; want %d deleted", got, err, splitJobs)
	}
	n.awaitShards(2, 3)
	if code, out := n.call("DELETE", "/v1/tenants/acme", nil); code != http.StatusNotFound {
		t.Errorf("the tenant still has jobs or settings: %d %v", code, out)
	}
}
