package transport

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
