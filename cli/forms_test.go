package cli

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// restCall sends a REST request, and returns the response's body and whether it succeeded.
func (s realServer) restCall(method, path, body string) (response string, ok bool) {
	s.t.Helper()
	req, err := http.NewRequestWithContext(s.t.Context(), method, "http://"+s.Addr+path, strings.NewReader(body))
	if err != nil {
		s.t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/json")
	req.Close = true
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return string(text), res.StatusCode == http.StatusOK
}

// storedSpec returns the definition of a job without its id.
func (s realServer) storedSpec(id string) *carillonv1.JobSpec {
	s.t.Helper()
	job, err := s.Client().GetJob(s.t.Context(), &carillonv1.GetJobRequest{Id: id})
	if err != nil {
		s.t.Fatal(err)
	}
	spec := jobfiles.SpecIn(job)
	spec.Id = ""
	return spec
}

// expect runs a command, checks its exit code and that it prints each text, and returns what it printed.
func (s realServer) expect(stdin, command string, code int, texts ...string) string {
	s.t.Helper()
	out, errs, got := s.run(stdin, words(command)...)
	if got != code {
		s.t.Errorf("%s: exit %d, want %d\n%s%s", command, got, code, out, errs)
	}
	for _, text := range texts {
		if !strings.Contains(out+errs, text) {
			s.t.Errorf("%s: %q is not in\n%s%s", command, text, out, errs)
		}
	}
	return out + errs
}

// inputForm is one way to write a job, as flags and as the members of a JSON object. It either stores the same job as the canonical
// members, or is refused with an error that contains cause.
type inputForm struct{ flags, members, canonical, cause string }

func inputForms() []inputForm {
	const at, atFlag = `"schedule":{"at":"2047-01-05T08:00:00Z"}`, "--at 2047-01-05T08:00:00Z "
	duration := func(text, canonical, cause string) inputForm {
		return inputForm{atFlag + "--start-deadline '" + text + "'", at + `,"startDeadline":"` + text + `"`, at + `,"startDeadline":"` + canonical + `"`, cause}
	}
	instant := func(text, cause string) inputForm {
		return inputForm{"--at '" + text + "'", `"schedule":{"at":"` + text + `"}`, at, cause}
	}
	local := func(text, cause string) inputForm {
		return inputForm{"--at " + text + " --zone Europe/Berlin", `"schedule":{"at":"` + text + `","zone":"Europe/Berlin"}`, at, cause}
	}
	const daily = `"schedule":{"cron":{"lines":["0 9 * * *"]}}`
	overlap := func(text, cause string) inputForm {
		return inputForm{"--cron '0 9 * * *' --overlap " + text, daily + `,"overlap":"` + text + `"`, daily + `,"overlap":"OVERLAP_QUEUE_ONE"`, cause}
	}
	return []inputForm{
		duration("90s", "90s", ""), duration("1m", "60s", ""), duration("1d12h", "129600s", ""), duration("1w", "604800s", ""),
		duration("PT5M", "300s", ""), duration("5 minutes", "300s", ""),
		duration("300", "", "has no unit"), duration("1M", "", "minutes or months"), duration("P1M", "", "vary in length"),
		instant("2047-01-05 09:00:00+01:00", ""), instant("2047-01-05T09:00:00+0100", ""), instant("2047-01-05T08:00Z", ""),
		instant("2047-01-05 09:00 Europe/Berlin", ""), instant("2047-01-05 09:00", "has no time zone"),
		local("2047-01-05T09:00", ""), local("2047-03-31T02:30", "daylight saving time skips"), local("2047-10-27T02:30", "daylight saving time repeats"),
		local("2047-01-05T09:00Z", "either the offset or the zone"),
		overlap("queue-one", ""), overlap("Queue_One", ""), overlap("OVERLAP_QUEUE_ONE", ""), overlap("never", "queue-one, queue-all"),
		{atFlag + "--max-attempts 010", at + `,"retry":{"maxAttempts":"010"}`, at + `,"retry":{"maxAttempts":10}`, ""},
		{atFlag + "--payload user-42", at + `,"payloadText":"user-42"`, at + `,"payload":"dXNlci00Mg=="`, ""},
		{atFlag + "--payload-json null", at + `,"payloadJson":null`, at + `,"payload":"bnVsbA=="`, ""},
		{
			atFlag + `--payload-json '{"z": 12345678901234567890, "a": "b"}'`, at + `,"payloadJson":{"z": 12345678901234567890, "a": "b"}`,
			at + `,"payload":"eyJ6IjoxMjM0NTY3ODkwMTIzNDU2Nzg5MCwiYSI6ImIifQ=="`, "",
		},
		{
			atFlag + "--attempt-timeout 2m --retry-max-elapsed 1d", at + `,"attemptTimeout":"2m","retry":{"maxElapsed":"1d"}`,
			at + `,"attemptTimeout":"120s","retry":{"maxElapsed":"86400s"}`, "",
		},
		{"--every 2h", `"schedule":{"every":"2h"}`, `"schedule":{"every":{"interval":"7200s"}}`, ""},
		{"--every 2h --zone UTC", `"schedule":{"every":"2h","zone":"UTC"}`, "", "zone"},
		{"--cron '0 9 * * *'", `"schedule":{"cron":"0 9 * * *"}`, daily, ""},
		{
			"--cron '0 9 * * *' --cron @monthly --zone Asia/Tokyo", `"schedule":{"zone":"Asia/Tokyo","cron":["0 9 * * *","@monthly"]}`,
			`"schedule":{"cron":{"lines":["0 9 * * *","@monthly"],"zone":"Asia/Tokyo"}}`, "",
		},
		{
			"--cron @daily --start 2047-01-05T09:00 --zone Europe/Berlin", `"schedule":{"cron":{"lines":["@daily"],"start":"2047-01-05T09:00","zone":"Europe/Berlin"}}`,
			`"schedule":{"cron":{"lines":["@daily"],"zone":"Europe/Berlin","start":"2047-01-05T08:00:00Z"}}`, "",
		},
		{
			"--cron '0 15 10 ? * 2-6' --cron-dialect quartz", `"schedule":{"cron":{"lines":["0 15 10 ? * 2-6"],"dialect":"quartz"}}`,
			`"schedule":{"cron":{"lines":["15 10 * * 1-5"]}}`, "",
		},
	}
}

func TestAFormMeansTheSameInFlagsFilesImportsAndREST(t *testing.T) {
	s := startReal(t)
	command := func(stdin, line string) (string, bool) {
		out, errs, code := s.run(stdin, words(line)...)
		return out + errs, code == exit.OK
	}
	for i, form := range inputForms() {
		object := func(id string) string { return fmt.Sprintf(`{"id":%q,%s}`, id, form.members) }
		ways := map[string]func(id string) (string, bool){
			"flags":      func(id string) (string, bool) { return command("", "jobs create --id "+id+" "+form.flags) },
			"apply-json": func(id string) (string, bool) { return command(object(id), "apply -f -") },
			"apply-yaml": func(id string) (string, bool) { return command("--- "+object(id), "apply -f -") },
			"import":     func(id string) (string, bool) { return command(object(id), "jobs import -") },
			"import-doc": func(id string) (string, bool) { return command("["+object(id)+"]", "jobs import -") },
			"rest":       func(id string) (string, bool) { return s.restCall("POST", "/v1/jobs", object(id)) },
		}
		canonical := &carillonv1.JobSpec{}
		if form.cause == "" {
			if err := protojson.Unmarshal(fmt.Appendf(nil, `{"id":"canonical-%d",%s}`, i, form.canonical), canonical); err != nil {
				t.Fatal(err)
			}
			if _, err := s.Client().CreateJob(t.Context(), canonical); err != nil {
				t.Fatalf("%s: %v", form.canonical, err)
			}
		}
		for way, create := range ways {
			id := fmt.Sprintf("%s-%d", way, i)
			switch output, ok := create(id); {
			case ok != (form.cause == "") || !strings.Contains(output, form.cause):
				t.Errorf("%s with %s: %s", way, form.members, output)
			case ok && !proto.Equal(s.storedSpec(id), s.storedSpec(canonical.Id)):
				t.Errorf("%s with %s stores %v, want %v", way, form.members, s.storedSpec(id), s.storedSpec(canonical.Id))
			}
		}
	}
}

func TestFiltersAcceptEverydayNamesAndTimes(t *testing.T) {
	s := startReal(t)
	s.must("jobs", "create", "--id", "doomed", "--max-attempts", "1")
	stop := s.Work(client.WorkerConfig{Queues: []string{"default"}}, func(context.Context, *client.Execution) ([]byte, error) {
		return nil, io.ErrUnexpectedEOF
	})
	s.Advance(time.Second)
	stop()
	for state, listed := range map[string]bool{"dead": true, "failed": true, "FAILED": true, "running": false} {
		response, ok := s.restCall("GET", "/v1/executions?state="+state, "")
		table := s.must("executions", "list", "--state", state)
		if !ok || strings.Contains(response, "doomed") != listed || strings.Contains(table, "doomed") != listed {
			t.Errorf("%s: %s\n%s", state, response, table)
		}
	}
	for text, want := range map[string]string{
		"2047-01-05T09:00+0100": "doomed", url.QueryEscape("2047-01-05 09:00 Europe/Berlin"): "doomed", "2047-01-05T09:00": "has no time zone",
	} {
		if response, _ := s.restCall("GET", "/v1/executions?state=dead&deadBefore="+text, ""); !strings.Contains(response, want) {
			t.Errorf("%s: %s", text, response)
		}
	}
}

func TestFlagsAreReadAsPeopleMeanThem(t *testing.T) {
	s := startReal(t)
	s.expect("", "jobs create --id a --every 1w --max-runs=010 --priority 08 --timeout PT1M --header 'Name: value=' --header k=v:w --header Plain:text", exit.OK)
	spec := s.storedSpec("a")
	if spec.GetSchedule().GetEvery().GetMaxRuns() != 10 || spec.GetPriority() != 8 || fmt.Sprint(spec.GetHeaders()) != "map[Name:value= Plain:text k:v:w]" {
		t.Errorf("the job is %v", spec)
	}
	s.expect("", "jobs create --header ns:key=value", exit.Usage, "put a space after it")
	s.expect("", "jobs create --payload-json {a}", exit.Usage, "--payload-json is not valid JSON")
	s.expect("", "jobs create --payload-json 1 --payload 2", exit.Usage, "cannot be used together")
	s.expect("", "jobs create --at +1M", exit.Usage, "minutes or months")
	s.expect("", "jobs update a --cron-dialect quartz", exit.Usage, "requires --cron")
}

func TestALabelThatLooksLikeAListIsRefused(t *testing.T) {
	s := startReal(t)
	for _, command := range []string{"jobs create", "jobs list", "pause create"} {
		s.expect("", command+" --label a=b,c=d", exit.Usage, "once for each label")
	}
	if got := s.expect("", "jobs create --label a=b,c", exit.OK); strings.Contains(got, "Warning") {
		t.Errorf("a value with a comma warns: %s", got)
	}
}

func TestFilesAreReadInEveryLayoutAndEncoding(t *testing.T) {
	s := startReal(t)
	utf16LE := func(text string) string {
		file, err := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\uFEFF"+text)))
		if err != nil {
			t.Fatal(err)
		}
		return string(file)
	}
	encodings := []func(string) string{
		strings.Clone, utf16LE, func(text string) string { return "\uFEFF" + text }, strings.NewReplacer("\n", "\r\n").Replace,
	}
	count := 0
	for _, layout := range []string{
		"id: ID\npayloadText: é\nschedule:\n  at: 2047-01-05 09:00:00+01:00\n",
		"- id: ID\n  payloadText: é\n  schedule: {cron: \"0 9 * * *\"}\n",
		"{id: ID, payloadText: é, schedule: {every: {interval: 1h}}}\n",
		"[{id: ID, payloadText: é, schedule: {every: 2h}}]\n",
		`{"id":"ID","payloadText":"é","schedule":{"every":"2h"}}` + "\n",
		"{\n  \"id\": \"ID\",\n  \"payloadText\": \"é\",\n  \"schedule\": {\"every\": \"2h\"}\n}\n",
		`{"jobs":[{"id":"ID","payloadText":"é","schedule":{"every":"2h"}}]}`,
		"[\n" + `{"id":"ID","payloadText":"é","schedule":{"every":"2h"}}` + "\n]\n",
	} {
		for _, encode := range encodings {
			for _, command := range []string{"apply -f -", "jobs import -"} {
				count++
				id := fmt.Sprint("job-", count)
				s.expect(encode(strings.Replace(layout, "ID", id, 1)), command, exit.OK)
				if got := s.storedSpec(id).GetPayload(); string(got) != "é" {
					t.Errorf("%s of %q stores %q", command, layout, got)
				}
			}
		}
	}
}

func TestUnreadableFilesNameTheCause(t *testing.T) {
	s := startReal(t)
	const convert = "; turn it into a job file with 'carillon convert -'"
	for file, cause := range map[string]string{
		"id: a\nschedule:\n\tevery:\n\t\tinterval: 1h\n":                                  "-:3: is not valid YAML: the line is indented with a tab",
		"id: a\npayload: cleanup\n":                                                       "use payloadText for text",
		"id: a\nschedule: {every: 300}\n":                                                 "has no unit",
		"# m h\nMAILTO=ops@example.org\n30 2 * * * /bin/backup\n*/5 * * * * /bin/check\n": "a crontab" + convert,
		"*/5 * * * * /bin/check\n":                                                        "a crontab" + convert,
		"apiVersion: batch/v1\nkind: CronJob\nspec: {schedule: '30 2 * * *'}\n":           "a Kubernetes CronJob manifest" + convert,
		"id,queue,cron,zone\nnightly,mail,30 2 * * *,Europe/Berlin\n":                     "a CSV file" + convert,
		"id: a\npayloadText: |\n  apiVersion: v1\n  kind: CronJob\nlease: soon\n":         "is not a duration",
	} {
		s.expect(file, "apply -f -", exit.Usage, cause)
		s.expect(file, "jobs import -", exit.Failed, cause)
	}
}

func TestApplyRefusesAJobThatWouldRunAgainAfterItsRetention(t *testing.T) {
	s := startReal(t)
	for _, file := range []string{"id: once\n", "{id: once, sequenceKey: k}"} {
		s.expect(file, "apply -f -", exit.Usage, "nothing was changed", "has no schedule", "jobs import")
	}
	s.expect("", "jobs get once", exit.NotFound)
}
