package convert

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func runsAfter(t *testing.T, job *carillonv1.JobSpec, start time.Time) (runs []time.Time) {
	t.Helper()
	c := job.Schedule.GetCron()
	compiled, err := cron.Compile(cron.Spec{Lines: c.Lines, Zone: c.Zone, Exclude: cron.Exclusions{Weekdays: c.Exclude.GetWeekdays()}})
	if err != nil || job.Schedule.Spread != nil {
		t.Fatal(job, err)
	}
	for o := range compiled.All(start) {
		if runs = append(runs, o.At); len(runs) == 200 {
			break
		}
	}
	return runs
}

func TestRandomDelayMovesEveryRunOfAFileEqually(t *testing.T) {
	start := time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)
	for _, fields := range []string{
		"10 2 * * *", "* * * * *", "*/25 * * * 1-5", "5,55 22-23 * * sat,sun", "50 */5 * * */2", "30 1-9/4,20 * * *", "@weekly", "@monthly",
		"40 23 30 * *", "40 23 * 2 1", "40 23 */2 * 1", "40 23 13 * 5", "40 23 * * 5L", "*/20 50 23 * * * *", "0 40 23 * * * 2030",
	} {
		text, delays := "0 0 1 1 * /bin/dump\n"+fields+" /bin/upload", map[time.Duration]bool{}
		plain := mustConvert(t, text, Options{}).Jobs
		want := runsAfter(t, plain[1], start)
		for source := range 12 {
			most := []int{45, 1440}[source%2]
			moved := mustConvert(t, fmt.Sprintf("RANDOM_DELAY=%d\n%s", most, text), Options{Source: fmt.Sprint(source)}).Jobs
			delay := runsAfter(t, moved[0], start.Add(-time.Second))[0].Sub(start)
			delays[delay] = true
			got := runsAfter(t, moved[1], start.Add(delay))
			for i := range want {
				if len(got) != len(want) || got[i].Sub(want[i]) != delay || delay.Minutes() > float64(most) {
					t.Fatalf("%q, delayed by %s of %d min, is %v", fields, delay, most, moved[1].Schedule)
				}
			}
		}
		if len(delays) < 2 {
			t.Errorf("%q: all sources have the delay %v", fields, delays)
		}
	}
}

func TestARandomRangeDependsOnlyOnTheCommandAndTheSource(t *testing.T) {
	chosen := map[string]bool{}
	for i := range 30 {
		line := fmt.Sprintf("10~12 0 28~ * * /bin/x %d\n", i)
		converted := mustConvert(t, line, Options{Source: "a"}).Jobs[0].Schedule.GetCron().Lines[0]
		entries, _, err := ReadCrontab("elsewhere", []byte("A=1\n~ * * * * /bin/y\n"+strings.ReplaceAll(line, " ", "  ")), Options{Source: "a"})
		if err != nil || entries[1].Job.Schedule.GetCron().Lines[0] != converted {
			t.Fatalf("%q is %q, and after an edit %v, %v", line, converted, entries, err)
		}
		chosen[converted] = true
	}
	if got := fmt.Sprint(chosen); got != "map[10 0 28 * *:true 11 0 28 * *:true 12 0 28 * *:true]" {
		t.Errorf("the choices are %s", got)
	}
}
