package rpc

import (
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestRESTCarriesJSONValuesUnchanged(t *testing.T) {
	for _, value := range []string{
		`null`, `"text"`, `"{\"a\":1}"`, `""`, `123456789012345678901234567890`, `1.50`, `true`, `[]`, `{"z":1,"a":["<é\u00e9\\\n",{}]}`,
	} {
		var req carillonv1.BatchCreateJobsRequest
		if field, text := decodeREST([]byte(`{"items":[{"job":{"payload_json": `+value+` ,"id":"a"}}]}`), &req); text != "" {
			t.Fatalf("%s: %s %s", value, field, text)
		}
		got := req.Items[0].Job.PayloadJson
		if got == nil || *got != value {
			t.Fatalf("%s is read as %v", value, &req)
		}
		w := httptest.NewRecorder()
		job := &carillonv1.Job{Labels: map[string]string{"payloadJson": "1"}, PayloadJson: got}
		(&rest{log: slog.New(slog.DiscardHandler)}).respond(w, &route{}, &carillonv1.ListJobsResponse{Jobs: []*carillonv1.Job{job}})
		if want := `{"jobs":[{"labels":{"payloadJson":"1"},"payloadJson":` + value + "}]}\n"; w.Body.String() != want {
			t.Errorf("the response is %s, want %s", w.Body, want)
		}
	}
}

func TestRESTErrorsPointIntoTheBodyAsItWasSent(t *testing.T) {
	const body = "{\"payloadJson\": {\n\"a\": 1}, \"schedule\": {\"zone\": \"UTC\", \"cron\": \"@daily\"}, \"lease\": \"5m\", oops}"
	_, text := decodeREST([]byte(body), new(carillonv1.JobSpec))
	if want := fmt.Sprintf("(line 2:%d)", strings.Index(body, "oops")-strings.Index(body, "\n")); !strings.Contains(text, want) {
		t.Errorf("%q does not have the position %s", text, want)
	}
}

func TestAWordIsNotTakenForBase64(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	a.want(a.do("POST", "/v1/jobs", `{"payload":"user-42"}`), 400, `"field":"job.payload"`, "use payloadText for text")
	a.want(a.do("POST", "/carillon.v1.JobService/CreateJob", `{"job":{"payload":"user-42"}}`), 400, "job.payload", "use payloadText for text")
	a.want(a.do("POST", "/v1/executions/"+someExecution+"/complete", `{"succeeded":{"result":"ok"}}`), 400, "use resultText for text")
	a.want(a.do("POST", "/carillon.v1.JobService/CreateJob", `{"job":{"payload":"-_8"}}`), 200)
}

func TestConnectJSONStaysCanonical(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	a.want(a.do("POST", "/carillon.v1.JobService/CreateJob", `{"job":{"lease":"5m"}}`), 400, "job.lease")
}

func TestAPatchWithAnEmptyValueNamesTheMaskThatClearsIt(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	a.json(a.do("POST", "/v1/jobs", `{"id":"j","schedule":{"every":"1h"},"labels":{"k":"v"}}`))
	for _, empty := range []string{`{}`, `{ }`, `null`} {
		a.want(a.do("PATCH", "/v1/jobs/j", `{"labels":`+empty+`}`), 400, "has no fields to update", "?updateMask=labels")
		a.want(a.do("PATCH", "/v1/jobs/j", `{"labels":`+empty+`,"priority":1}`), 200, `"k":"v"`, "empty_field_ignored", "?updateMask=priority,labels")
	}
	a.want(a.do("PATCH", "/v1/queues/q", `{"labels":{}}`), 400, "?updateMask=labels")
	job := a.json(a.do("PATCH", "/v1/jobs/j?updateMask=priority,labels", `{"labels":{},"priority":1}`))
	if job["labels"] != nil || job["warnings"] != nil {
		t.Errorf("with the mask, the job is %v", job)
	}
}
