package integration

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/store"
)

// callerGrants has one caller for each role, and a stranger with every role that can be limited to another tenant.
var callerGrants = map[string]string{
	"viewer":   `{"role":"ROLE_VIEWER","tenants":["acme"],"queues":["*"]}`,
	"producer": `{"role":"ROLE_PRODUCER","tenants":["acme"],"queues":["acme.*"]}`,
	"worker":   `{"role":"ROLE_WORKER","queues":["acme.*"]}`,
	"operator": `{"role":"ROLE_OPERATOR","tenants":["*"],"queues":["*"]}`,
	"admin":    `{"role":"ROLE_ADMIN"}`,
	"stranger": `{"role":"ROLE_OPERATOR","tenants":["other"],"queues":["*"],"readPayloads":true},{"role":"ROLE_WORKER","queues":["other.*"]}`,
}

// Sets of callers.
const (
	asAdmin     = "admin"
	asOperator  = asAdmin + " operator"
	asProducer  = asOperator + " producer"
	asViewer    = asProducer + " viewer"
	asWorker    = asAdmin + " worker"
	andStranger = " stranger"
)

const (
	acmeJob   = `{"tenant":"acme","id":"hourly"}`
	acmeSpec  = `{"tenant":"acme","queue":"acme.idle","schedule":{"every":{"interval":"3600s"}}}`
	acmeLease = `"leaseToken":"LEASE"`
)

// allowedCallers has a request for every call, and the callers that it must not be denied to. The requests are about tenant
// acme, and leave the cluster usable. DEAD stands for the id of a dead letter, LEASE for the token of its last lease, and
// CURSOR for a position in the event stream.
var allowedCallers = map[protoreflect.Name][2]string{
	"CreateJob":       {`{"job":` + acmeSpec + `}`, asProducer},
	"BatchCreateJobs": {`{"items":[{"job":` + acmeSpec + `}]}`, asProducer},
	"GetJob":          {acmeJob, asViewer},
	"ListJobs":        {`{"tenant":"acme"}`, asViewer},
	"UpdateJob":       {`{"tenant":"acme","id":"hourly","job":{"labels":{"a":"b"}}}`, asProducer},
	"PutJob":          {`{"tenant":"acme","id":"put","job":` + acmeSpec + `}`, asProducer},
	"PauseJob":        {acmeJob, asProducer},
	"ResumeJob":       {acmeJob, asProducer},
	"PreviewResume":   {acmeJob, asViewer},
	"DeleteJob":       {`{"tenant":"acme","id":"put"}`, asProducer},
	"TriggerJob":      {acmeJob, asProducer},
	"GetJobHistory":   {`{"tenant":"acme","id":"failed"}`, asViewer},
	"ListOccurrences": {`{"tenant":"acme","id":"failed"}`, asViewer},
	"BackfillJob":     {`{"tenant":"acme","id":"hourly","from":"2026-01-01T00:00:00Z","to":"2026-01-01T00:00:01Z"}`, asProducer},
	"CancelBackfill":  {`{"tenant":"acme","id":"hourly","backfillId":"none"}`, asProducer},
	"BatchCalls":      {`{"calls":[{"getJob":` + acmeJob + `}]}`, asViewer},
	"SyncSchedules":   {`{"tenant":"acme","name":"set","version":1,"jobs":[{"id":"declared",` + acmeSpec[1:] + `]}`, asProducer},
	"PreviewSchedule": {`{"schedule":{"delay":"1s"}}`, asViewer + andStranger},
	"ListZoneChanges": {`{"tenant":"acme"}`, asOperator + " viewer"},

	"Claim":              {`{"worker":"w","queues":["acme.mail"]}`, asWorker},
	"Exchange":           {`{"claim":{"worker":"w","queues":["acme.mail"]}}`, asWorker},
	"Heartbeat":          {`{"items":[{"executionId":"DEAD",` + acmeLease + `}]}`, asWorker + andStranger},
	"Complete":           {`{"items":[{"executionId":"DEAD",` + acmeLease + `,"released":{}}]}`, asWorker + andStranger},
	"HeartbeatExecution": {`{"id":"DEAD",` + acmeLease + `}`, asWorker + andStranger},
	"ListItems":          {`{"id":"DEAD",` + acmeLease + `,"step":"a"}`, asWorker + andStranger},
	"CompleteExecution":  {`{"id":"DEAD",` + acmeLease + `,"released":{}}`, asWorker + andStranger},

	"RecordJournal":   {`{"items":[{"executionId":"DEAD",` + acmeLease + `,"name":"a","run":{}}]}`, asWorker + andStranger},
	"LoadJournal":     {`{"id":"DEAD",` + acmeLease + `}`, asWorker + andStranger},
	"AwaitJournal":    {`{"id":"DEAD",` + acmeLease + `,"names":["a"]}`, asWorker + andStranger},
	"GetJournal":      {`{"id":"DEAD"}`, asViewer},
	"SignalExecution": {`{"id":"DEAD","name":"a"}`, asProducer},
	"SignalJob":       {`{"tenant":"acme","id":"failed","name":"a"}`, asProducer},

	"GetExecution":       {`{"id":"DEAD"}`, asViewer},
	"GetExecutionLogs":   {`{"id":"DEAD"}`, ""}, // also needs permission to read payloads
	"ListSteps":          {`{"id":"DEAD"}`, asViewer},
	"ListExecutions":     {`{"tenant":"acme"}`, asViewer},
	"CancelExecution":    {`{"id":"DEAD"}`, asProducer},
	"RequeueDeadLetters": {`{"filter":{"tenant":"acme","jobId":"none"}}`, asOperator},
	"PurgeDeadLetters":   {`{"executionIds":["acme~none~1~s~1767225600000"]}`, asOperator},

	"RetryExecution":   {`{"id":"DEAD"}`, asProducer},
	"RetryExecutions":  {`{"where":{"tenant":"acme","idPrefix":"none"}}`, asOperator},
	"CancelExecutions": {`{"filter":{"tenant":"acme","idPrefix":"none"}}`, asOperator},
	"DeleteJobs":       {`{"filter":{"tenant":"acme","idPrefix":"none"}}`, asOperator},
	"GroupDeadLetters": {`{"tenant":"acme"}`, asViewer},

	"WaitJob":          {`{"tenant":"acme","id":"failed"}`, asViewer},
	"ListWorkers":      {`{}`, asViewer + andStranger},
	"ListUpcomingRuns": {`{"tenant":"acme"}`, asViewer},
	"GetUpcomingLoad":  {`{"tenant":"acme","queue":"acme.mail"}`, asViewer},
	"ExplainJob":       {acmeJob, asViewer},
	"ListFailures":     {`{"tenant":"acme"}`, asViewer},
	"GetThroughput":    {`{"tenant":"acme"}`, asViewer},

	"ListTaskFigures": {`{"tenant":"acme"}`, asViewer},
	"GetTaskFigures":  {`{"tenant":"acme","task":"mail.send"}`, asViewer},

	"CreateQueue": {`{"queue":{"name":"acme.idle"}}`, asOperator},
	"GetQueue":    {`{"name":"acme.idle"}`, asViewer + andStranger},
	"ListQueues":  {`{}`, asViewer + andStranger},
	"UpdateQueue": {`{"name":"acme.idle","queue":{"concurrency":5}}`, asOperator},
	"DeleteQueue": {`{"name":"acme.none"}`, asOperator},

	"GetQueueDemand": {`{"name":"acme.idle"}`, asOperator},

	"CreateTenant": {`{"tenant":{"name":"acme"}}`, asOperator},
	"GetTenant":    {`{"name":"acme"}`, asViewer},
	"ListTenants":  {`{}`, asViewer + andStranger},
	"UpdateTenant": {`{"name":"acme","tenant":{"weight":2}}`, asOperator},
	"DeleteTenant": {`{"name":"none"}`, asAdmin},

	"CreatePauseRule": {`{"rule":{"id":"rule","tenant":"acme","label":["x"]}}`, asOperator},
	"GetPauseRule":    {`{"id":"rule"}`, asViewer},
	"ListPauseRules":  {`{}`, asViewer + andStranger},
	"DeletePauseRule": {`{"id":"rule","expectedVersion":99}`, asOperator},

	"GetCluster":     {`{}`, asOperator},
	"TransferLeader": {`{"to":"none"}`, asOperator},
	"DrainNode":      {`{"node":"none"}`, asOperator},
	"UndrainNode":    {`{"node":"none"}`, asOperator},
	"RemoveNode":     {`{"node":"none"}`, asAdmin},
	"ReplaceStore":   {`{"node":"none"}`, asAdmin},
	"VerifyCluster":  {`{}`, asOperator},
	"GetClock":       {`{}`, asViewer + " worker" + andStranger},
	"AdvanceClock":   {`{}`, asOperator},

	"WhoAmI":           {`{}`, asViewer + " worker" + andStranger},
	"SetAuthMode":      {`{"mode":"AUTH_MODE_ENFORCE"}`, asAdmin},
	"CreateToken":      {`{"name":"new","grants":[{"role":"ROLE_ADMIN"}]}`, asAdmin},
	"ListTokens":       {`{}`, asAdmin},
	"RevokeToken":      {`{"name":"new"}`, asAdmin},
	"PutBinding":       {`{"name":"b","binding":{"certificate":"a.example","grants":[{"role":"ROLE_ADMIN"}]}}`, asAdmin},
	"ListBindings":     {`{}`, asAdmin},
	"DeleteBinding":    {`{"name":"b"}`, asAdmin},
	"ListAuditRecords": {`{}`, asAdmin},

	// The consumer "mine" belongs to the viewer. The producer's grant does not cover all of its queues.
	"ReadEvents":          {`{"filter":{"tenant":"acme"},"start":{"oldest":true}}`, asViewer},
	"CreateEventConsumer": {`{"name":"new","filter":{"tenant":"acme"}}`, asViewer},
	"GetEventConsumer":    {`{"name":"mine"}`, asOperator + " viewer"},
	"ListEventConsumers":  {`{}`, asViewer + andStranger},
	"CommitEventConsumer": {`{"name":"mine","cursor":"CURSOR","expectedVersion":999}`, asOperator + " viewer"},
	"ResetEventConsumer":  {`{"name":"mine"}`, asOperator + " viewer"},
	"DeleteEventConsumer": {`{"name":"none"}`, asViewer + andStranger},

	"GetBackupLayout":      {`{}`, asAdmin},
	"ExportShard":          {`{"shard":1}`, ""}, // also needs permission to read payloads
	"ExportControlRecords": {`{}`, asAdmin},
	"RecordBackup":         {`{"time":"2026-01-01T00:00:00Z"}`, asAdmin},
	"GetQuarantine":        {`{}`, asOperator},
	"ReleaseQuarantine":    {`{"oldClusterStopped":true}`, asAdmin},
	"Reconcile":            {`{"tenant":"acme","from":"2026-01-01T00:00:00Z"}`, asViewer},
	"PlanRepair":           {`{}`, asOperator},
	"UndeleteJobs":         {`{"tenant":"default"}`, asAdmin},
	"ApplyRepair":          {`{"shard":1}`, asAdmin},
	"SplitShard":           {`{"shard":1,"dryRun":true}`, asAdmin},
	"CancelSplit":          {`{"shard":1}`, asOperator},
	"GetSplit":             {`{}`, asOperator},
	"GetAutoSplit":         {`{}`, asOperator},
	"UpdateAutoSplit":      {`{}`, asAdmin},

	"GetRegions": {`{}`, asOperator},
	"SetRegions": {`{"home":"none"}`, asAdmin},
	"SwitchOver": {`{"to":"none"}`, asAdmin},
	"FailOver":   {`{"to":"none","dryRun":true}`, asAdmin},
}

// restRequest translates a request message in JSON into a REST request and its body.
func restRequest(t *testing.T, m protoreflect.MethodDescriptor, message string) (request, body string) {
	t.Helper()
	var fields map[string]json.RawMessage
	if err := json.Unmarshal([]byte(message), &fields); err != nil {
		t.Fatalf("%s: %v", m.Name(), err)
	}
	verb, path := restOf(t, m)
	bodyField, query := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule).GetBody(), url.Values{}
	for name, value := range fields {
		text := strings.Trim(string(value), `"`)
		switch {
		case strings.Contains(path, "{"+name+"}"):
			path = strings.Replace(path, "{"+name+"}", text, 1)
			delete(fields, name)
		case name == bodyField:
			body = string(value)
		case bodyField != "*":
			setQuery(query, name, value)
		}
	}
	if bodyField == "*" {
		rest, _ := json.Marshal(fields) // it was decoded from JSON
		body = string(rest)
	}
	return verb + " " + path + "?" + query.Encode(), body
}

// setQuery adds a field to a query, with one parameter for each field of a nested message.
func setQuery(query url.Values, name string, value json.RawMessage) {
	var nested map[string]json.RawMessage
	if json.Unmarshal(value, &nested) != nil {
		query.Set(name, strings.Trim(string(value), `"`))
	}
	for field, value := range nested {
		setQuery(query, name+"."+field, value)
	}
}

// errorCode returns the code of a failed call or of its first item, or "ok".
func errorCode(response string) string {
	var parsed struct {
		Code    string
		Results []struct{ Error struct{ Code string } }
	}
	if err := json.Unmarshal([]byte(response), &parsed); err != nil {
		return "unreadable"
	}
	if len(parsed.Results) > 0 {
		parsed.Code = parsed.Results[0].Error.Code
	}
	return cmp.Or(parsed.Code, "ok")
}

// The cluster has one shard, so one node serves each call itself and the other two forward it.
func TestEveryCallAsEveryCaller(t *testing.T) {
	parallel(t)
	f := startSecuredFleet(t, "--shards", "1")
	for name, grants := range callerGrants {
		f.addCaller(name, grants)
	}
	f.tokens["anonymous"] = ""
	dead, lease := f.runPlanted("failed", `"failed":{"error":%q}`)
	f.must("root", "PUT /v1/jobs/hourly", strings.Replace(acmeSpec, "{", `{"payload":"`+plantedMarker+`",`, 1), nil)
	f.must("root", "POST /v1/pauses", `{"id":"rule","tenant":"acme","label":["x"]}`, nil)
	f.must("root", "POST /v1/tenants", `{"name":"acme"}`, nil)
	var mine struct{ Consumer struct{ Cursor string } }
	f.must("viewer", "POST /v1/event-consumers", `{"name":"mine","filter":{"tenant":"acme"}}`, &mine)
	var cluster struct{ Shards []struct{ Leader string } }
	f.must("root", "GET /v1/cluster", "", &cluster)
	leader := f.node(cluster.Shards[0].Leader)
	nodes := map[string]*server{"the leader": leader, "a follower": f.nodes[(slices.Index(f.nodes, leader)+1)%3]}

	for _, m := range callsOf(t) {
		row, ok := allowedCallers[m.Name()]
		if !ok {
			t.Errorf("%s is not in the table", m.Name())
			continue
		}
		message := strings.NewReplacer("DEAD", dead, "LEASE", lease, "CURSOR", mine.Consumer.Cursor).Replace(row[0])
		rest, restBody := restRequest(t, m, message)
		procedure := fmt.Sprintf("POST /%s/%s", m.Parent().FullName(), m.Name())
		oneProtocol := map[*server]map[string]string{leader: {rest: restBody}, nodes["a follower"]: {procedure: message}}
		for caller := range f.tokens {
			want := "permission_denied"
			if caller == "anonymous" {
				want = "unauthenticated"
			}
			isAllowed := caller == "root" || slices.Contains(strings.Fields(row[1]), caller)
			for where, s := range nodes {
				// By default each node gets one of the two protocols.
				for request, body := range testtier.Size(oneProtocol[s], map[string]string{rest: restBody, procedure: message}) {
					_, response := f.send(s, caller, request, body)
					code := errorCode(response)
					isRefused := slices.Contains([]string{"unauthenticated", "permission_denied", "internal", "unreadable"}, code)
					switch {
					case isAllowed && isRefused, !isAllowed && code != want:
						t.Errorf("%s as %s at %s (allowed: %t): %s", request, caller, where, isAllowed, response)
					case caller != "root" && strings.Contains(response, plantedMarker):
						t.Errorf("%s as %s at %s reveals a protected field: %s", request, caller, where, response)
					case caller == "stranger" && code == "ok" && strings.Contains(response, `"acme"`):
						t.Errorf("%s at %s reveals another tenant: %s", request, where, response)
					}
				}
			}
		}
	}
}

func TestSecretsReachNoLogMetricEventAuditRecordOrFile(t *testing.T) {
	parallel(t)
	f := startSecuredFleet(t, "--shards", "2", "--log-level", "debug")
	f.addCaller("viewer", callerGrants["viewer"])
	done, lease := f.runPlanted("done", `"succeeded":{"result":%q}`)
	f.tokens["wrong"] = plantedMarker
	planted := fmt.Sprintf(`{"tenant":"acme","payload":%[1]q,"headers":{"h":%[1]q},"schedule":{"every":{"interval":"3600s"}}}`, plantedMarker)
	for _, caller := range []string{"root", "viewer", "wrong"} {
		for request, body := range map[string]string{
			"PUT /v1/jobs/hourly": planted, "PATCH /v1/jobs/done?tenant=acme": fmt.Sprintf(`{"headers":{"h":%q}}`, plantedMarker),
			"GET /v1/executions/" + done: "", "GET /v1/executions?tenant=acme&payloads=true": "", "DELETE /v1/tokens/" + f.tokens["viewer"]: "",
			"POST /v1/dead-letters/requeue": fmt.Sprintf(`{"filter":{"tenant":"acme"},"payload":%q}`, plantedMarker),
		} {
			f.send(f.nodes[1], caller, request, body)
		}
	}
	if result := f.must("root", "GET /v1/executions/"+done, "", nil); !strings.Contains(result, plantedMarker) {
		t.Fatalf("the marker was not planted: %s", result)
	}

	places := map[string]string{"the audit log": f.must("root", "GET /v1/audit?page_size=1000", "", nil)}
	if !strings.Contains(places["the audit log"], "AUDIT_CATEGORY_PAYLOAD_READ") {
		t.Errorf("no payload read was audited: %s", places["the audit log"])
	}
	places["the events"] = f.must("root", "GET /v1/events?start.oldest=true&page_size=1000", "", nil)
	if !strings.Contains(places["the events"], "EVENT_TYPE_SUCCEEDED") {
		t.Errorf("the events lack the execution: %s", places["the events"])
	}
	for _, s := range f.nodes {
		_, places["the metrics of "+s.addr] = f.send(s, "root", "GET /metrics", "")
	}
	for _, s := range f.nodes {
		s.kill()
		places["the log of "+s.addr] = s.log.String()
		err := filepath.WalkDir(s.dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			content, err := os.ReadFile(path)
			places[path] = string(content)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for place, text := range places {
		for _, secret := range []string{plantedMarker, plantedBytes, f.tokens["root"], f.tokens["viewer"], lease, "PRIVATE KEY"} {
			if strings.Contains(text, secret) {
				t.Errorf("%s contains %q", place, secret)
			}
		}
	}
}

// Events are read from the store of an unencrypted node.
func TestEventsHoldNoProtectedField(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "1")
	r := newReader(t, s)
	r.types("carillon jobs create --id a --in 0s --payload " + plantedMarker + " --header h=" + plantedMarker)
	s.complete(succeeded(s.claim("w", "default", 1, 30*time.Second)[0], "w", plantedMarker), succeededState)
	s.stop()
	rows := map[bool]string{}
	err := store.Inspect(filepath.Join(s.dir, "pebble"), store.Options{}, func(engine store.Source) error {
		reader := store.NewReader(engine, 1)
		reader.Scan([]byte{'a'}, []byte{'z'}, func(key, value []byte) bool {
			rows[key[0] == keys.KindEvent] += string(value)
			return true
		})
		return reader.Err()
	})
	if events, others := rows[true], rows[false]; err != nil || events == "" || !strings.Contains(others, plantedMarker) {
		t.Fatalf("read %d bytes of events and %d of other rows: %v", len(events), len(others), err)
	}
	if strings.Contains(rows[true], plantedMarker) {
		t.Error("an event contains the marker")
	}
}
