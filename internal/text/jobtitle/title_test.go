package jobtitle

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
)

func TestATitleIsWhatTheCreatorWrote(t *testing.T) {
	generated := jobid.New()
	for want, d := range map[string]Definition{
		"sendWelcomeEmail|mail": {ID: "sendWelcomeEmail", Handler: "mail"},
		"first|account 42":      {ID: idhash.WithTag("first", "account 42"), SequenceKey: "account 42"},
		"report|acme":           {ID: "{acme}report", FairnessKey: "acme"},
		"{own}tag":              {ID: "{own}tag", FairnessKey: "acme"},
		"mail":                  {ID: "4B0oNDgRNRuF4B0o", HasDerivedID: true, Handler: "mail"},
		"mail|k":                {ID: "{k}4B0oNDgRNRuF-1", OnceKey: "k", Handler: "mail"},
		"k":                     {ID: "{k}" + generated, SequenceKey: "k"},
		generated:               {ID: generated, ContentType: "text/plain", Payload: []byte("data")},
		"a b\uFFFD[2J\uFFFD":    {ID: generated, Handler: "a\nb\x1b[2J\u202e"},
		"ls \uFFFD|tab:3":       {ID: "a:ls-0123abcd", Queue: "cron@a", ContentType: "text/plain", Payload: []byte("ls \xff"), Origin: "tab:3"},
		"ls -l":                 {ID: "ls-0123abcd-2", ContentType: taskname.ScriptType, Payload: []byte("export A='b'\nls -l")},
		"order-42 / ship|post":  {ID: "{order-42}4B0oNDgRNRuF4B0o", ChildName: "ship", Handler: "post"},
		"ship\uFFFD":            {ID: "{" + generated + "}4B0oNDgRNRuF4B0o", ChildName: "ship\u202e"},
		"a, b, c":               {ID: generated, Steps: []string{"a", "b", "c"}},
		"a, b, c and 1 more":    {ID: generated, Steps: []string{"a", "b", "c", "d"}},
		"nightly":               {ID: "nightly", Steps: []string{"a"}},
		"script":                {ID: "script", ContentType: taskname.ScriptType, Payload: []byte("ls")},
	} {
		s := Summarize(d)
		if got := strings.Join(append([]string{Of(s, d.ID)}, Details(s)...), "|"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestLongTextsAreShortenedBeyondTheirLimit(t *testing.T) {
	task, value := strings.Repeat("é", 512), strings.Repeat("é", 128)
	if Summarize(Definition{Handler: task}).Task != task || ItemValue([]byte(value)) != value || ItemValue([]byte(value+"z")) != value+"…" {
		t.Error("a text is not cut at its limit")
	}
	if got := Summarize(Definition{Handler: task + "z"}).Task; len(got) > 1024 || !strings.HasSuffix(got, "éz") || !utf8.ValidString(got) {
		t.Errorf("the task is %q", got)
	}
	if got := FormatOrigin(task+"/tab", 1<<30); len(got) > 256 || !strings.Contains(got, "/tab:") {
		t.Errorf("the origin is %q", got)
	}
}
