package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
)

// observe reads everything that the fixture holds and retries its identified requests. The keys name what was read, so the
// order of lists does not matter.
func observe(s *server) object {
	seen := object{}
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
		seen["retry of "+r.procedure] = s.call(r.procedure, "%s", r.body)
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

// expectObservations waits until observe returns want. Some values, such as a tenant's usage, are recounted after a start.
func expectObservations(s *server, want object) {
	var diffs []string
	s.await("everything reads as the release reported it", func() bool {
		if got := observe(s); s.err == nil {
			diffs = differences("", want, got)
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
