package rpc

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func cronIn(dialect carillonv1.CronDialect, lines ...string) *carillonv1.Cron {
	return &carillonv1.Cron{Lines: lines, Dialect: dialect}
}

func TestCronThatCannotBeTranslatedIsRefusedWithTheRemedy(t *testing.T) {
	s := newScene(t, 1)
	for _, c := range []struct {
		cron        *carillonv1.Cron
		field, says string
	}{
		{cronIn(0, "0 12 * * ? *"), "lines[0]", `write "0 12 * * *", or set the dialect`},
		{cronIn(0, "0 15 10 ? * 2-6"), "lines[0]", "MON-FRI"},
		{cronIn(0, "0 0 */2 * MON"), "lines[0]", "Vixie"},
		{&carillonv1.Cron{Lines: []string{"@daily"}, Exclude: &carillonv1.Exclusions{Lines: []string{"0 0 0 ? * 1"}}},
			"exclude.lines[0]", "name"},
		{cronIn(0, "H 2 * * *"), "lines[0]", "Jenkins"},
		{cronIn(0, "0 0 L-3W * *"), "lines[0]", "Quartz"},
		{&carillonv1.Cron{Lines: []string{"TZ=Asia/Tokyo @daily"}, Zone: "UTC"}, "lines[0]", "the same zone"},
		{cronIn(0, "TZ=Asia/Tokyo @daily", "@hourly"), "lines[1]", "one zone"},
		{cronIn(0, "TZ=Mars/Base @daily"), "zone", "unknown"},
		{cronIn(0, "@daily", "@every 1h"), "lines[1]", "cannot be combined"},
		{cronIn(0, "@every 999ms"), "lines[0]", "it must be"},
		{&carillonv1.Cron{Lines: []string{"@every 1h"}, Exclude: &carillonv1.Exclusions{Weekdays: "SUN"}}, "exclude", "cannot be combined"},
	} {
		if text := s.refusedAt("job.schedule.cron."+c.field, &carillonv1.JobSpec{Schedule: cronJob(c.cron)}); !strings.Contains(text, c.says) {
			t.Errorf("%v: %s; want …%s…", c.cron, text, c.says)
		}
	}
}

func TestAnAmbiguousExpressionStillRepeatsTheRequestThatStoredIt(t *testing.T) {
	s := newScene(t, 1)
	const line = "0 15 10 ? * 2-6"
	first := s.create(&carillonv1.JobSpec{Id: "j", Schedule: cronJob(cronIn(carillonv1.CronDialect_CRON_DIALECT_STANDARD, line))})
	job := &carillonv1.JobSpec{Id: "j", Schedule: cronJob(cronIn(0, line))}
	if again := s.create(job); !proto.Equal(again, first) {
		t.Errorf("got %v, then %v", first, again)
	}
	if res := must(s.PutJob(t.Context(), &carillonv1.PutJobRequest{Id: "j", Job: job})); res.Outcome != unchanged {
		t.Errorf("the put is %v", res.Outcome)
	}
	must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "j"}))
	if _, err := s.CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: job}); err == nil || !strings.Contains(err.Error(), "dialect") {
		t.Errorf("a new job with the id of the deleted one got %v", err)
	}
}

func TestACreateInAnotherSpellingIsARetry(t *testing.T) {
	s := newScene(t, 1)
	first := s.create(&carillonv1.JobSpec{Id: "j", Schedule: cronJob(cronIn(0, "0 9 * * */6"))})
	read := s.job("j").Schedule
	if got := read.GetCron().Lines[0]; got != "0 9 * * SAT,SUN" {
		t.Errorf("the line is read back as %q", got)
	}
	for _, same := range []*carillonv1.Schedule{read, cronJob(cronIn(carillonv1.CronDialect_CRON_DIALECT_QUARTZ, "0 0 9 ? * 1,7"))} {
		if again := s.create(&carillonv1.JobSpec{Id: "j", Schedule: same}); !proto.Equal(again, first) {
			t.Errorf("%v creates %v, not %v", same, again, first)
		}
	}
}
