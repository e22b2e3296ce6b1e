package convert

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func mustConvert(t *testing.T, text string, options Options) *Result {
	t.Helper()
	r, err := Convert("-", []byte(text), options)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// wantNotes checks that each line has a note that contains the given text.
func wantNotes(t *testing.T, r *Result, want map[int]string) {
	t.Helper()
	for line, text := range want {
		if !slices.ContainsFunc(r.Notes, func(n Note) bool { return n.Line == line && strings.Contains(n.String(), text) }) {
			t.Errorf("line %d has no note with %q: %+v", line, text, r.Notes)
		}
	}
}

// wantJobs compares the jobs with their text format. An id that ends in a dash only has to be a prefix.
func wantJobs(t *testing.T, r *Result, want ...string) {
	t.Helper()
	if len(r.Jobs) != len(want) {
		t.Fatalf("%d jobs, want %d: %v\n%+v", len(r.Jobs), len(want), r.Jobs, r.Notes)
	}
	for i, got := range r.Jobs {
		var spec carillonv1.JobSpec
		if err := prototext.Unmarshal([]byte(want[i]), &spec); err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(spec.Id, "-") && strings.HasPrefix(got.Id, spec.Id) {
			spec.Id = got.Id
		}
		if !proto.Equal(got, &spec) {
			t.Errorf("job %d:\n got %v\nwant %v", i, got, &spec)
		}
	}
}

func inUTF16(text string, order binary.AppendByteOrder) (out []byte) {
	for _, unit := range utf16.Encode([]rune("\uFEFF" + text)) {
		out = order.AppendUint16(out, unit)
	}
	return out
}

func TestTheFormatIsDetectedInEveryEncoding(t *testing.T) {
	for name, format := range map[string]Format{"crontab.txt": Crontab, "cronjob.yaml": Kubernetes, "jobs.csv": CSV} {
		content, err := os.ReadFile("testdata/" + name)
		if err != nil {
			t.Fatal(err)
		}
		text := string(content)
		want := mustConvert(t, text, Options{})
		for encoding, saved := range map[string]string{
			"BOM": "\uFEFF" + text, "CRLF": strings.ReplaceAll(text, "\n", "\r\n"), "CR": strings.ReplaceAll(text, "\n", "\r"),
			"UTF-16LE": string(inUTF16(text, binary.LittleEndian)), "UTF-16BE": string(inUTF16(text, binary.BigEndian)),
		} {
			got := mustConvert(t, saved, Options{})
			isEqual := slices.EqualFunc(got.Jobs, want.Jobs, func(a, b *carillonv1.JobSpec) bool { return proto.Equal(a, b) })
			if got.Format != format || len(got.Jobs) == 0 || !isEqual || !slices.Equal(got.Notes, want.Notes) {
				t.Errorf("%s with %s: %+v", name, encoding, got)
			}
		}
	}
}

func TestJobFilesAreNotDetected(t *testing.T) {
	for _, text := range []string{
		"id: a\nschedule: {every: 1h}\npayloadText: |\n  0 9 * * * command\n",
		`{"id": "a", "schedule": {"cron": "0 9 * * *"}}`,
		"hello\n",
	} {
		if format, ok := Detect("-", []byte(text)); ok {
			t.Errorf("%q is detected as %s", text, format)
		}
	}
}

func TestAFileThatCannotBeReadIsAnError(t *testing.T) {
	for _, c := range []struct {
		format     Format
		text, says string
	}{
		{"", " \n", "empty"},
		{"", "hello\n", "--format"},
		{"", "PK\x03\x04\x00", "save the table as CSV"},
		{"", "id;every;payload\ra;1h;Gr\xfc\xdfe \x80\n", "line 2 is not valid UTF-8"},
		{"", "\xff\xfei\x00\x00\xd8d\x00", "UTF-16 with a damaged character"},
		{"", "i\x00d\x00", "save it as UTF-8"},
		{CSV, "a,mail,0 9 * * *\n", "no header"},
		{CSV, "id,cron,schedule\n", "both mean cron"},
		{Kubernetes, "kind: CronJob\nspec:\n  schedule: */5 * * * *\n", "line 3 is not valid YAML"},
	} {
		if _, err := Convert("-", []byte(c.text), Options{Format: c.format}); err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%q: %v; want …%s…", c.text, err, c.says)
		}
	}
}

func TestLimits(t *testing.T) {
	entries := func(n int) string { return "id,every\n" + strings.Repeat("a,\n", n) }
	titles := func(n int) string { return strings.Repeat("title\n", n) + "id,every\na,1h\n" }
	header := func(n int) string { return "id,every" + strings.Repeat(",", n-2) + "\na,1h\n" }
	// Neither a misplaced quote nor a cell of several lines hides the width of a row, and separators in quotes do not count.
	row := func(n int) string { return "id;every;payload\nb\";\"\na;1h; \";\"\";\n\"" + strings.Repeat(";", n-3) }
	for name, edge := range map[string][2]string{
		"headings":   {header(16384), header(16385)},
		"cells":      {row(16384), row(16385)},
		"entries":    {entries(maxEntries), entries(maxEntries + 1)},
		"title rows": {titles(maxTitleRows), titles(maxTitleRows + 1)},
	} {
		if _, err := Convert("a.csv", []byte(edge[0]), Options{}); err != nil {
			t.Errorf("%s at the limit: %v", name, err)
		}
		if _, err := Convert("a.csv", []byte(edge[1]), Options{}); err == nil {
			t.Errorf("%s beyond the limit is accepted", name)
		}
	}
	payload := strings.Repeat("x", maxPayloadBytes)
	if r := mustConvert(t, "id,every,payload\na,1h,"+payload+"\nb,1h,x"+payload, Options{}); len(r.Jobs) != 1 || r.LeftOut != 1 {
		t.Errorf("payloads at and beyond the limit: %d jobs, %d left out", len(r.Jobs), r.LeftOut)
	}
	for depth, leftOut := range map[int]int{maxNesting: 0, maxNesting + 1: 1} {
		text := strings.Repeat("[", depth) + "{kind: Pod}" + strings.Repeat("]", depth)
		if r := mustConvert(t, text, Options{Format: Kubernetes}); r.LeftOut != leftOut {
			t.Errorf("%d levels: %+v", depth, r)
		}
	}
}

func TestExpansionIsBounded(t *testing.T) {
	aliases := "apiVersion: v1\nkind: List\na0: &a0 {kind: Pod}\n"
	for i := 1; i < 12; i++ {
		aliases += fmt.Sprintf("a%d: &a%d [%s]\n", i, i, strings.Repeat(fmt.Sprintf("*a%d,", i-1), 10))
	}
	variables := "A=" + strings.Repeat("1", 200<<10) + "\n" + strings.Repeat("@daily true\n", 400)
	for _, text := range []string{aliases + "items: *a11\n", variables} {
		if _, err := Convert("-", []byte(text), Options{}); err == nil || !strings.Contains(err.Error(), "expands to more than 64 MiB") {
			t.Errorf("%.30q: %v", text, err)
		}
	}
}

func FuzzConvert(f *testing.F) {
	f.Add("A=1\n*/5 * */2 * MON root a%b\\%\n-\n@every")
	f.Add("sep=;\ntitle\nid;at;zone;labels\na;1.2.2030 9:00;UTC;a=b\n\"")
	f.Add(fullCronJob)
	f.Fuzz(func(t *testing.T, text string) {
		for _, format := range append([]Format{""}, Formats...) {
			r, err := Convert("-", []byte(text), Options{Format: format})
			if err != nil {
				continue
			}
			for _, job := range r.Jobs {
				if _, err := proto.Marshal(job); err != nil || job.Schedule == nil {
					t.Errorf("%v: %v", job, err)
				}
			}
		}
	})
}

func TestCommandsRunInTheCrontabsHome(t *testing.T) {
	r := mustConvert(t, "0 2 * * * pwd\nHOME=/srv/app\n0 3 * * * ls\n", Options{})
	if before, after := string(r.Jobs[0].Payload), string(r.Jobs[1].Payload); before != "pwd" || !strings.HasSuffix(after, "cd \"$HOME\" || exit\nls") {
		t.Errorf("the scripts are %q and %q", before, after)
	}
}

func TestIDsThatDependOnTheOrderAreListed(t *testing.T) {
	wantNotes(t, mustConvert(t, "0 9 * * * /x\n0 17 * * * /x\n", Options{}), map[int]string{2: "depends on the order"})
}

func TestCellsThatAreNotTakenAsWrittenAreListed(t *testing.T) {
	r := mustConvert(t, "id,at,zone,payload\na,2047-01-05T09:00:00Z,Europe/Berlin,x\nb,2047-01-05 09:00,UTC,\" x\"\n", Options{})
	if wantNotes(t, r, map[int]string{2: "offset", 3: "white space"}); len(r.Jobs) != 1 {
		t.Errorf("jobs: %v", r.Jobs)
	}
}

func TestAWideYAMLDocumentIsRefused(t *testing.T) {
	// Punctuation in a string counts like any other, and is cheap to parse.
	commas := func(n int) string { return `"` + strings.Repeat(",", n-1) + `"` }
	items := func(n int) string { return strings.Repeat("- a: "+commas(100_000-2)+"\n", n) }
	for text, limit := range map[string]string{
		items(11): "", items(11) + "#": "1100000", items(6) + "---\n" + items(6): "",
		commas(1_100_000): "", commas(1_100_001): "1100000", // JSON
		commas(200_000-1) + " #": "", commas(200_000) + " #": "200000",
	} {
		_, err := Convert("-", []byte(text), Options{Format: Kubernetes})
		if (err != nil) != (limit != "") || err != nil && !strings.Contains(err.Error(), "more than "+limit+" punctuation") {
			t.Errorf("%d bytes: %v", len(text), err)
		}
	}
}
