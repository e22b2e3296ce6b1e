package taskname

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestAnExecutionIsNamedByItsHandlerStepCommandOrJob(t *testing.T) {
	script := []byte("#!/bin/sh\nbackup --all\n")
	for _, c := range []struct {
		source Source
		want   Task
	}{
		{Source{Handler: "mail.send", Step: "notify", JobID: "a"}, Task{"mail.send", KindHandler}},
		{Source{Step: "notify", JobID: "a"}, Task{"notify", KindHandler}},
		{Source{JobID: "a", Queue: "cron@web1", ContentType: "text/plain", Payload: []byte("date \xff\n")}, Task{"date \uFFFD", KindCommand}},
		{Source{JobID: "backup-0123abcd", ContentType: ScriptType, Payload: script}, Task{"backup --all", KindCommand}},
		{Source{JobID: "backup-0123abcd", ContentType: ScriptType}, Task{"backup-0123abcd", KindJob}},
		{Source{JobID: "nightly", ContentType: "text/plain", Payload: script}, Task{"nightly", KindJob}},
		{Source{JobID: "order-17", IsOneShot: true}, Task{Unnamed, KindUnnamed}},
		{Source{Handler: "other"}, Task{"other", KindHandler}},
		{Source{Handler: Other}, Task{`"(other)"`, KindHandler}},
	} {
		if got := Of(&c.source); got != c.want {
			t.Errorf("the task of %+v is %+v, want %+v", c.source, got, c.want)
		}
	}
}

func TestLongNamesAreShortenedAndStayDistinct(t *testing.T) {
	longest := strings.Repeat("é", MaxBytes/2)
	if Shorten(longest) != longest {
		t.Errorf("a name of %d bytes was shortened", MaxBytes)
	}
	a, b := Shorten(longest+"a"), Shorten(longest+"b")
	if a == b || len(a) > MaxBytes || !utf8.ValidString(a) || Shorten(a) != a {
		t.Errorf("the names became %q and %q", a, b)
	}
}

func TestNamingAHandlerDoesNotAllocate(t *testing.T) {
	if n := testing.AllocsPerRun(10, func() { Of(&Source{Handler: "mail.send"}) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
