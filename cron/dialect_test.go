package cron

import (
	"errors"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

func TestTranslate(t *testing.T) {
	for _, c := range []struct {
		dialect Dialect
		text    string
		want    Translation
	}{
		{DialectQuartz, "0 15 10 ? * 2-6", Translation{Line: "15 10 * * MON-FRI"}},
		{DialectQuartz, "0 15 10 ? * 6L 2030-2032", Translation{Line: "0 15 10 * * FRIL 2030-2032"}},
		{DialectQuartz, "0 15 10 ? * 6#3", Translation{Line: "15 10 * * FRI#3"}},
		{DialectQuartz, "0 0 12 ? * 7,1", Translation{Line: "0 12 * * SAT,SUN"}},
		{DialectQuartz, "0 0 12 ? * 2/2", Translation{Line: "0 12 * * MON,WED,FRI"}},
		{DialectQuartz, "0 0 12 ? * 6-2", Translation{Line: "0 12 * * MON,FRI-SUN"}},
		{DialectQuartz, "0 0 12 ? * L", Translation{Line: "0 12 * * SAT"}},
		{DialectQuartz, "30 /5 * LW * ?", Translation{Line: "30 */5 * LW * *"}},
		{DialectQuartz, "@daily", Translation{Line: "@daily"}},
		{DialectEventBridge, "0 12 * * ? *", Translation{Line: "0 12 * * *"}},
		{DialectEventBridge, "0/10 8 ? * 2-6 2030", Translation{Line: "0 */10 8 * * MON-FRI 2030"}},
		{DialectUnspecified, "cron(0 18 ? * 2 *)", Translation{Line: "0 18 * * MON"}},
		{DialectUnspecified, "rate(5 minutes)", Translation{Interval: 5 * time.Minute}},
		{DialectUnspecified, "rate(1 day)", Translation{Interval: 24 * time.Hour}},
		{DialectUnspecified, "@every 90s", Translation{Interval: 90 * time.Second}},
		{DialectUnspecified, "CRON_TZ=Asia/Tokyo 0 9 * * *", Translation{Line: "0 9 * * *", Zone: "Asia/Tokyo"}},
		{DialectUnspecified, "TZ=UTC @daily", Translation{Line: "@daily", Zone: "UTC"}},
		{DialectUnspecified, "0 9 * January,june monday-Friday", Translation{Line: "0 9 * JAN,JUN MON-FRI"}},
		{DialectUnspecified, "0 15 10 ? * MON-FRI", Translation{Line: "0 15 10 ? * MON-FRI"}},
		{DialectUnspecified, "0 15 10 * * 2-6", Translation{Line: "0 15 10 * * 2-6"}},
		{DialectUnspecified, "0 15 10 ? * */2", Translation{Line: "0 15 10 ? * */2"}},
		{DialectStandard, "0 15 10 ? * 2-6", Translation{Line: "0 15 10 ? * 2-6"}},
		{DialectStandard, "0 0 */2 * MON", Translation{Line: "0 0 */2 * MON"}},
	} {
		if got, err := Translate(c.text, c.dialect); err != nil || got != c.want {
			t.Errorf("%s %q: %+v, %v; want %+v", c.dialect, c.text, got, err, c.want)
		}
	}
}

func TestAnAmbiguousExpressionIsReportedWithBothReadings(t *testing.T) {
	for text, says := range map[string][]string{
		"0 15 10 ? * 2-6":     {`"15 10 * * TUE-SAT"`, `"15 10 * * MON-FRI"`, "Quartz"},
		"0 15 10 ? * 6L 2030": {"SATL", "FRIL"},
		"0 0 */2 * MON":       {"either", "Vixie cron", "both"},
	} {
		got, err := Translate(text, DialectUnspecified)
		if err != nil || got.Line != text {
			t.Errorf("%q: %+v, %v", text, got, err)
		}
		for _, part := range says {
			if !strings.Contains(got.Ambiguity, part) {
				t.Errorf("%q: the ambiguity %q lacks %q", text, got.Ambiguity, part)
			}
		}
	}
}

func TestRestrictingBothDayFieldsGetsAWarningWithTheDaysThatMatchBoth(t *testing.T) {
	for text, want := range map[string]string{
		"0 22 1-7 * SAT":                   `write "0 22 * * SAT#1"`,
		"0 0 22 8-14 * 1,5 2030":           `write "0 0 22 * * MON#2,FRI#2 2030"`,
		"TZ=UTC 0 22 1-7,15-21 * Saturday": `write "0 22 * * SAT#1,SAT#3"`,
		"0 22 25-31 * 7":                   `write "0 22 * * SUNL"`,
		"0 22 1-8 * SAT":                   "exclude the other weekdays",
		"0 0 13 * FRI":                     "exclude the other weekdays",
		"0 22 * * SAT#1":                   "",
		"0 22 1-7 * *":                     "",
		"0 22 1-7 * */1":                   "",
	} {
		got, err := Translate(text, DialectUnspecified)
		if err != nil || !strings.Contains(got.Warning, want) || (want == "") != (got.Warning == "") {
			t.Errorf("%q: got %q, %v; want %q", text, got.Warning, err, want)
		}
		if got, err := Translate(text, DialectStandard); err != nil || got.Warning != "" {
			t.Errorf("%q in the standard dialect: got %q, %v", text, got.Warning, err)
		}
	}
}

func TestErrorsNameTheDialectAndOurForm(t *testing.T) {
	for _, c := range []struct {
		dialect    Dialect
		text, says string
	}{
		{DialectUnspecified, "0 12 * * ? *", `EventBridge syntax; write "0 12 * * *", or set the dialect (--cron-dialect) to eventbridge`},
		{DialectStandard, "0 12 ? * 2 *", `write "0 12 * * MON"`},
		{DialectUnspecified, "0 25 * * ? *", "not valid there either: hour"},
		{DialectUnspecified, "0 0 12 ? * L", `Quartz syntax; write "0 12 * * SAT"`},
		{DialectUnspecified, "H/15 * * * *", "Jenkins's H is not supported; write a number"},
		{DialectUnspecified, "H(0-29) 3 * * *", "spread"},
		{DialectUnspecified, "0~30 3 * * *", "cronie"},
		{DialectQuartz, "0 0 12 L-3W * ?", "Quartz's L-3W is not supported; write L-3"},
		{DialectUnspecified, "@reboot", "Vixie cron's @reboot"},
		{DialectUnspecified, "@every", "such as 90s"},
		{DialectUnspecified, "@every -5m", "positive"},
		{DialectUnspecified, "rate(0 minutes)", "rate(5 minutes)"},
		{DialectUnspecified, "rate(999999999999 days)", "rate(5 minutes)"},
		{DialectUnspecified, "at(2030-01-01T09:00:00)", "schedule with at"},
		{DialectUnspecified, "cron(0 0 12 * * *)", "remove cron("},
		{DialectQuartz, "cron(0 12 * * ? *)", "read as EventBridge"},
		{DialectUnspecified, "CRON_TZ= 0 9 * * *", "is missing"},
		{DialectQuartz, "0 9 * * 2", "Quartz has 6"},
		{DialectEventBridge, "0 0 9 * * ? *", "EventBridge has 6"},
		{DialectQuartz, "0 0 9 ? * 0", "from 1 (Sunday) to 7"},
		{DialectQuartz, "0 0 9 1 * 2", "write ? for one"},
	} {
		got, err := Translate(c.text, c.dialect)
		if err == nil {
			_, err = Parse(got.Line)
		}
		var syntax *SyntaxError
		if !errors.As(err, &syntax) || syntax.Text != c.text || !strings.Contains(err.Error(), c.says) || strings.Contains(err.Error(), "write *") {
			t.Errorf("%s %q: %v; want …%s…", c.dialect, c.text, err, c.says)
		}
	}
}

func TestTranslateLeavesValidPatternsUnchanged(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		text := drawPattern(t)
		if _, err := Parse(text); err != nil {
			return
		}
		got, err := Translate(text, DialectUnspecified)
		if got.Warning, got.Ambiguity = "", ""; err != nil || got != (Translation{Line: text}) {
			t.Fatalf("%q: %+v, %v", text, got, err)
		}
	})
}

func TestTranslatingAnOrdinaryPatternDoesNotAllocate(t *testing.T) {
	if n := testing.AllocsPerRun(10, func() { _, _ = Translate("*/5 9-17 * * MON-FRI", DialectUnspecified) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestReadable(t *testing.T) {
	for text, want := range map[string]string{
		"0 9 * * SAT,SUN":            "0 9 * * SAT,SUN",
		"0 9 * * MON,WED,FRI":        "0 9 * * MON,WED,FRI",
		"0 9 * * 1-5":                "0 9 * * MON-FRI",
		"0 9 * * SUN-THU":            "0 9 * * SUN-THU",
		"0 9 1 * 0-6":                "0 9 1 * MON-SUN",
		"0 9 * * 1#2,5L":             "0 9 * * MON#2,FRIL",
		"0 0 1 JAN,JUL *":            "0 0 1 JAN,JUL *",
		"0 0 1 1 *":                  "0 0 1 1 *",
		"0,30 * * * *":               "*/30 * * * *",
		"0,45 * * * *":               "0,45 * * * *",
		"15,30,45 */12 * * *":        "15,30,45 */12 * * *",
		"*/7 * */2 * *":              "*/7 * */2 * *",
		"0 0 1,20,L * *":             "0 0 1,20,L * *",
		"0 0 */2 * MON":              "0 0 1-31/2 * MON",
		"0,40 0 0 1 1 * 2030-2034/2": "0,40 0 0 1 1 * 2030,2032,2034",
	} {
		p, err := Parse(text)
		if got := Readable(p.String()); err != nil || got != want {
			t.Errorf("%q is shown as %q, want %q (%v)", text, got, want, err)
		}
	}
}

func TestTheReadableFormHasTheSameCanonicalFormAndNoDialectWarning(t *testing.T) {
	check := func(t interface{ Fatalf(string, ...any) }, text string) {
		p, seconds, err := parse(text)
		if err != nil {
			return
		}
		shown := Readable(p.String())
		if again, err := Parse(shown); err != nil || again != p {
			t.Fatalf("%q is shown as %q, which is %q (%v)", text, shown, again, err)
		}
		if got, err := Translate(shown, DialectUnspecified); err != nil || got != (Translation{Line: shown, Warning: eitherDayWarning(shown)}) {
			t.Fatalf("%q: %+v, %v", shown, got, err)
		}
		if !seconds {
			p.seconds = wholeMinute
		}
		x, err := compileExclusions(Exclusions{Lines: []string{Readable(p.formatExcluding())}})
		if err != nil || x.lines[0] != p {
			t.Fatalf("the exclusion %q changes when it is shown (%v)", text, err)
		}
	}
	testtier.Check(t, func(t *rapid.T) { check(t, drawPattern(t)) })
	for set := 1; set < 1<<7; set++ {
		var days []string
		for d, name := range weekdayField.names {
			if set>>d&1 != 0 {
				days = append(days, name)
			}
		}
		for _, dayOfMonth := range []string{"*", "13", "*/2", "1-31"} {
			check(t, "0 9 "+dayOfMonth+" * "+strings.Join(days, ","))
		}
	}
}
