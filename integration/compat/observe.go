package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// observe reads everything that the fixture holds and retries its identified requests. The keys name what was read, so the
// order of lists does not matter.
func observe(s *server, further map[string]request) object {
	seen := object{}
	for name, r := range further {
		response := s.try(r.Procedure, "%s", r.Body)
		for _, token := range objects(response["tokens"]) {
			delete(token, "expired") // Tokens expire by the real clock.
		}
		seen[name] = response
	}
	cluster := s.call("ClusterService.GetCluster", `{}`)
	seen["cluster"] = object{"id": cluster["clusterId"], "backlog": cluster["backlog"], "shards": float64(len(objects(cluster["shards"])))}
	for _, queue := range list(s, "QueueService.ListQueues", "queues", "") {
		seen[fmt.Sprint("queue ", queue["name"])] = queue
	}
	for _, tenant := range list(s, "TenantService.ListTenants", "tenants", "") {
		seen[fmt.Sprint("tenant ", tenant["name"])] = s.call("TenantService.GetTenant", `{"name": %q}`, tenant["name"])
	}
	for _, rule := range list(s, "PauseService.ListPauseRules", "rules", "") {
		seen[fmt.Sprint("pause rule ", rule["id"])] = rule
	}
	for _, tenant := range fixtureTenants {
		ofTenant := fmt.Sprintf(`"tenant": %q,`, tenant)
		for _, job := range list(s, "JobService.ListJobs", "jobs", ofTenant) {
			name, ofJob := fmt.Sprint(tenant, "/", job["id"]), fmt.Sprintf(`%s "id": %q`, ofTenant, job["id"])
			seen["job "+name] = s.call("JobService.GetJob", `{%s}`, ofJob)
			seen["history "+name] = s.call("JobService.GetJobHistory", `{%s}`, ofJob)
			seen["occurrences "+name] = s.call("JobService.ListOccurrences",
				`{%s, "from": "2025-01-01T00:00:00Z", "to": "2025-01-07T00:00:00Z", "allKinds": true}`, ofJob)
		}
		for _, execution := range list(s, "ExecutionService.ListExecutions", "executions", ofTenant) {
			seen[fmt.Sprint("execution ", execution["id"])] = s.call("ExecutionService.GetExecution", `{"id": %q}`, execution["id"])
		}
	}
	for _, r := range identifiedRequests {
		seen["retry of "+r.Procedure] = s.try(r.Procedure, "%s", r.Body)
	}
	return seen
}

// list returns the items of all pages of a list. filter is empty, or JSON fields with a trailing comma.
func list(s *server, procedure, items, filter string) []object {
	var all []object
	for token := ""; ; {
		page := s.call(procedure, `{%s "pageToken": %q}`, filter, token)
		all = append(all, objects(page[items])...)
		if token, _ = page["nextPageToken"].(string); token == "" {
			return all
		}
	}
}

// keepsItsMeaning matches the differences that are allowed: a receipt has lost its warnings, or a job shows a setting that releases up to
// 0.5.0 omitted because it had their default.
var keepsItsMeaning = regexp.MustCompile(`^/retry [^/]*/warnings:\n +got null\n|/retry/strictMaxElapsed:\n +got false\n +want null$`)

// expectObservations waits until the server reads as reported. Some values, such as a tenant's usage, are recounted after a start.
func expectObservations(s *server, r *report) {
	expectObservationsExcept(s, r, func(string) bool { return false })
}

func expectObservationsExcept(s *server, r *report, isIgnored func(difference string) bool) {
	var diffs []string
	s.await("everything reads as the release reported it", func() bool {
		if got := observe(s, r.Requests); s.err == nil {
			diffs = slices.DeleteFunc(differences("", r.Observations, got), isIgnored)
			diffs = slices.DeleteFunc(diffs, keepsItsMeaning.MatchString)
		}
		return len(diffs) == 0
	})
	for _, diff := range diffs {
		s.err = fmt.Errorf("%w\n%s", s.err, diff)
	}
}

// differences describes where two JSON values differ.
func differences(path string, want, got any) []string {
	wantObject, ok1 := want.(object)
	gotObject, ok2 := got.(object)
	if ok1 && ok2 {
		names := object{}
		maps.Copy(names, wantObject)
		maps.Copy(names, gotObject)
		var diffs []string
		for _, name := range slices.Sorted(maps.Keys(names)) {
			diffs = append(diffs, differences(path+"/"+name, wantObject[name], gotObject[name])...)
		}
		return diffs
	}
	if reflect.DeepEqual(want, got) {
		return nil
	}
	wantText, _ := json.Marshal(want) // Both were decoded from JSON.
	gotText, _ := json.Marshal(got)
	return []string{fmt.Sprintf("%s:\n   got %s\n  want %s", path, gotText, wantText)}
}

var levelMetric = regexp.MustCompile(`(?m)^carillon_level(?:\{.*\})? (\d+)$`)

// level returns the state machine level in use, or 0 if the server does not report it.
func level(s *server) (level int) {
	_, metrics, _ := s.send(http.MethodGet, "/metrics", "")
	if match := levelMetric.FindSubmatch(metrics); match != nil {
		level, _ = strconv.Atoi(string(match[1]))
	}
	return level
}

// verify has the server check the invariants of all shards.
func verify(s *server) {
	if response := s.call("ClusterService.VerifyCluster", `{}`); response["result"] != "VERIFY_RESULT_OK" {
		s.fail("verification is not clean: %v", response)
	}
}

// runPendingWork completes the open leases with their old tokens, ends the pauses that have no end time, and works through the
// next day. It returns the deliveries by execution id, and fails if an execution is delivered twice.
func runPendingWork(s *server, open []object) object {
	for _, lease := range open {
		if state := complete(s, lease, `"succeeded": {}`); state != "EXECUTION_STATE_SUCCEEDED" {
			s.fail("the lease token of %s is no longer accepted", lease["executionId"])
		}
	}
	s.call("JobService.ResumeJob", `{"id": "paused"}`)
	s.call("TenantService.UpdateTenant", `{"name": "dormant", "tenant": {"paused": false}}`)
	s.call("PauseService.DeletePauseRule", `{"id": "legacy"}`)
	s.await("the pause rule is gone", func() bool { return len(list(s, "PauseService.ListPauseRules", "rules", "")) == 0 })
	delivered := object{}
	for _, to := range []string{"2025-01-06T10:20:00Z", "2025-01-06T14:30:00Z", "2025-01-07T02:30:00Z"} {
		advance(s, to)
		s.await("everything that is ready has run", func() bool {
			leases := claim(s, fixtureQueues...)
			for _, lease := range leases {
				deliver(s, delivered, lease)
			}
			return len(leases) == 0 && !hasReadyWork(s)
		})
	}
	return delivered
}

// changedByRestore matches the observations that a restore does not preserve. See docs/operations/restore.md.
var changedByRestore = regexp.MustCompile(
	`^/(cluster/id:|cluster/backlog/oldestWaitingTime:|events |retry of a dry run|\w+ consumer/consumer/(cursor|expired|lag|version):)`)

// runRestoredWork checks the contents of a restored cluster, releases it from quarantine, and calls runPendingWork.
func runRestoredWork(s *server, r *report) object {
	// A cluster in quarantine refuses the retries, so they are compared after the release.
	isRetry := func(diff string) bool { return strings.HasPrefix(diff, "/retry ") }
	expectObservationsExcept(s, r, func(diff string) bool { return isRetry(diff) || changedByRestore.MatchString(diff) })
	s.await("the quarantine has ended", func() bool {
		response := s.call("RestoreService.ReleaseQuarantine", `{"mode": "RELEASE_MODE_RUN", "oldClusterStopped": true}`)
		return field(response, "quarantine", "state") == "QUARANTINE_STATE_RELEASED"
	})
	expectObservationsExcept(s, r, func(diff string) bool { return !isRetry(diff) || changedByRestore.MatchString(diff) })
	return runPendingWork(s, nil)
}

// expectDeliveries fails unless workers received the same executions as under the release.
func expectDeliveries(s *server, want, got object) {
	isLevel := func(diff string) bool { return strings.Contains(diff, "/level:\n") } // A lease shows the cluster's, which may have risen.
	if diffs := slices.DeleteFunc(differences("", want, got), isLevel); len(diffs) > 0 {
		s.fail("the deliveries differ from those of the release:\n%s", strings.Join(diffs, "\n"))
	}
}

// hasReadyWork reports whether a queue that is not paused has a ready execution.
func hasReadyWork(s *server) bool {
	return slices.ContainsFunc(list(s, "QueueService.ListQueues", "queues", ""), func(queue object) bool {
		return queue["paused"] != true && field(queue, "backlog", "ready") != nil
	})
}

// deliver completes a lease and adds it to delivered, without the fields that depend on the order of claims.
func deliver(s *server, delivered, lease object) {
	id := fmt.Sprint(lease["executionId"])
	if delivered[id] != nil {
		s.fail("%s was delivered twice", id)
	}
	if state := complete(s, lease, `"succeeded": {}`); state != "EXECUTION_STATE_SUCCEEDED" {
		s.fail("the completion of %s was rejected", id)
	}
	for _, name := range []string{"executionId", "leaseToken", "fencingNumber", "deadline"} {
		delete(lease, name)
	}
	delivered[id] = lease
}
