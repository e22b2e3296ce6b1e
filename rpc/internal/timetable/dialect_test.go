package timetable

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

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
		cron *carillonv1.Cron
		want *storagev1.Schedule
		// warning is the code of a warning, or the field for which a new request is refused.
		warning string
	}{
		{cronIn(0, "0 9 * * SAT,SUN"), inUTC("0 9 * * */6"), ""},
		{cronIn(0, "0 15 10 ? * 2-6"), inUTC("15 10 * * 2-6"), pathCron + "lines[0]"},
		{cronIn(0, "0 0 13 * FRI"), inUTC("0 0 13 * 5"), warnCronDialect},
		{cronIn(standard, "0 15 10 ? * 2-6"), inUTC("15 10 * * 2-6"), ""},
		{cronIn(quartz, "0 15 10 ? * 2-6"), inUTC("15 10 * * 1-5"), ""},
		{cronIn(eventBridge, "0 12 * * ? *"), inUTC("0 12 * * *"), ""},
		{cronIn(0, "cron(0 12 * * ? *)"), inUTC("0 12 * * *"), ""},
		{cronIn(0, "0 9 * * monday"), inUTC("0 9 * * 1"), ""},
		{cronIn(0, "CRON_TZ=Asia/Tokyo 0 9 * * *"), &storagev1.Schedule{Cron: &storagev1.Cron{Lines: []string{"0 9 * * *"}, Zone: "Asia/Tokyo"}}, ""},
		{&carillonv1.Cron{Lines: []string{"rate(5 minutes)"}, MaxRuns: 3}, &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 300_000, MaxRuns: 3}}, ""},
		{cronIn(0, "TZ=Asia/Tokyo @every 90s"), &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 90_000}}, warnIntervalZone},
		{&carillonv1.Cron{Lines: []string{"0 9 * * *"}, Exclude: &carillonv1.Exclusions{Weekdays: "sat,Sunday"}}, excluding("sat,SUN"), ""},
		{&carillonv1.Cron{Lines: []string{"0 0 9 * * ?"}, Dialect: quartz, Exclude: &carillonv1.Exclusions{Weekdays: "1"}}, excluding("1"),
			pathCron + "exclude.weekdays"},
	} {
		var v validate.Violations
		request := proto.CloneOf(c.cron)
		got := Parse(&v, schedule.Builtin(), &carillonv1.Schedule{When: &carillonv1.Schedule_Cron{Cron: request}}, time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli())
		var codes []string
		for _, w := range v.Warnings {
			codes = append(codes, w.Code)
		}
		for _, violation := range v.TakeIfNew() {
			codes = append(codes, violation.Field)
		}
		if v.Err() != nil || !proto.Equal(got, c.want) || !slices.Equal(codes, strings.Fields(c.warning)) || !proto.Equal(request, c.cron) {
			t.Errorf("%v: %v, warnings %q, error %v; want %v, %q", c.cron, got, codes, v.Err(), c.want, c.warning)
		}
	}
}

func cronIn(dialect carillonv1.CronDialect, lines ...string) *carillonv1.Cron {
	return &carillonv1.Cron{Lines: lines, Dialect: dialect}
}
