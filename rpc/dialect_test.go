package rpc

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/schedule"
)

func cronIn(dialect carillonv1.CronDialect, lines ...string) *carillonv1.Cron {
	return &carillonv1.Cron{Lines: lines, Dialect: dialect}
}

func TestCronIsStoredInTheCanonicalFormOfTheFirstRelease(t *testing.T) {
	const standard, quartz, eventBridge = carillonv1.CronDialect_CRON_DIALECT_STANDARD, carillonv1.CronDialect_CRON_DIALECT_QUARTZ,
		carillonv1.CronDialect_CRON_DIALECT_EVENTBRIDGE
	inUTC := func(line string) *storagev1.Schedule {
		return &storagev1.Schedule{Cron: &storagev1.Cron{Lines: []string{line}, Zone: "UTC"}}
	}
	excluding := func(stored string) *storagev1.Schedule {
		return &storagev1.Schedule{Cron: &storagev1.Cron{Lines: []string{"0 9 * * *"}, Zone: "UTC", ExcludeWeekdays: stored}}
	}
	for _, c := range []struct {
		cron    *carillonv1.Cron
		want    *storagev1.Schedule
		warning string
	}{
		{cronIn(0, "0 9 * * SAT,SUN"), inUTC("0 9 * * */6"), ""},
		{cronIn(0, "0 15 10 ? * 2-6"), inUTC("15 10 * * 2-6"), warnCronDialect},
		{cronIn(standard, "0 15 10 ? * 2-6"), inUTC("15 10 * * 2-6"), ""},
		{cronIn(quartz, "0 15 10 ? * 2-6"), inUTC("15 10 * * 1-5"), ""},
		{cronIn(eventBridge, "0 12 * * ? *"), inUTC("0 12 * * *"), ""},
		{cronIn(0, "cron(0 12 * * ? *)"), inUTC("0 12 * * *"), ""},
		{cronIn(0, "0 9 * * monday"), inUTC("0 9 * * 1"), ""},
		{cronIn(0, "CRON_TZ=Asia/Tokyo 0 9 * * *"), &storagev1.Schedule{Cron: &storagev1.Cron{Lines: []string{"0 9 * * *"}, Zone: "Asia/Tokyo"}}, ""},
		{&carillonv1.Cron{Lines: []string{"rate(5 minutes)"}, MaxRuns: 3}, &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 300_000, MaxRuns: 3}}, ""},
		{cronIn(0, "TZ=Asia/Tokyo @every 90s"), &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 90_000}}, warnIntervalZone},
		{&carillonv1.Cron{Lines: []string{"0 9 * * *"}, Exclude: &carillonv1.Exclusions{Weekdays: "sat,Sunday"}}, excluding("sat,SUN"), ""},
		{&carillonv1.Cron{Lines: []string{"0 0 9 * * ?"}, Dialect: quartz, Exclude: &carillonv1.Exclusions{Weekdays: "1"}}, excluding("1"), warnCronExclusions},
	} {
		var v violations
		request := proto.CloneOf(c.cron)
		got := v.schedule(schedule.Builtin(), cronJob(request), startMS)
		var codes []string
		for _, w := range v.warnings {
			codes = append(codes, w.Code)
		}
		if v.err() != nil || !proto.Equal(got, c.want) || !slices.Equal(codes, strings.Fields(c.warning)) || !proto.Equal(request, c.cron) {
			t.Errorf("%v: %v, warnings %q, error %v; want %v, %q", c.cron, got, codes, v.err(), c.want, c.warning)
		}
	}
}

func TestCronThatCannotBeTranslatedIsRefusedWithTheRemedy(t *testing.T) {
	s := newScene(t, 1)
	for _, c := range []struct {
		cron        *carillonv1.Cron
		field, says string
	}{
		{cronIn(0, "0 12 * * ? *"), "lines[0]", `write "0 12 * * *", or set the dialect`},
		{cronIn(0, "H 2 * * *"), "lines[0]", "Jenkins"},
		{cronIn(0, "0 0 L-3W * *"), "lines[0]", "Quartz"},
		{cronIn(9, "@daily"), "dialect", "not a valid dialect"},
		{&carillonv1.Cron{Lines: []string{"TZ=Asia/Tokyo @daily"}, Zone: "UTC"}, "lines[0]", "the same zone"},
		{cronIn(0, "TZ=Asia/Tokyo @daily", "@hourly"), "lines[1]", "one zone"},
		{cronIn(0, "TZ=Mars/Base @daily"), "zone", "unknown"},
		{cronIn(0, "@daily", "@every 1h"), "lines[1]", "cannot be combined"},
		{cronIn(0, "@every 999ms"), "lines[0]", "it must be"},
		{&carillonv1.Cron{Lines: []string{"@every 1h"}, Exclude: &carillonv1.Exclusions{Weekdays: "SUN"}}, "exclude", "cannot be combined"},
	} {
		if text := s.refusedAt("job.schedule.cron"+c.field, &carillonv1.JobSpec{Schedule: cronJob(c.cron)}); !strings.Contains(text, c.says) {
			t.Errorf("%v: %s; want …%s…", c.cron, text, c.says)
		}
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
