package expand

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/cron/tzdata"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const testZone = "Test/Zone"

// release is zone data in which testZone has the rules of a built-in zone.
type release struct {
	Evaluator
	zone *cron.Zone
}

func newRelease(t *testing.T, version, like string) release {
	t.Helper()
	builtin, err := tzdata.Read("../../cron/zoneinfo.zip")
	if err != nil {
		t.Fatal(err)
	}
	data, err := cron.NewZoneData(version, time.Time{}, map[string][]byte{testZone: builtin.Files[like]})
	if err != nil {
		t.Fatal(err)
	}
	zone, err := data.Load(testZone)
	if err != nil {
		t.Fatal(err)
	}
	cal := schedule.NewCalendar(data)
	return release{Evaluator{ZoneVersion: version, Horizon: cal.Horizon, Pass: cal.Pass}, zone}
}

// ruleChanges are pairs of zones that stand for old and new rules. In 2025, Los Angeles fell back on November 2 and sprang
// forward on March 9; Phoenix stayed at UTC-7 throughout.
var ruleChanges = []struct{ name, from, to, day string }{
	{"an hour earlier", "America/Los_Angeles", "America/Phoenix", "2025-01-15"},
	{"an hour later", "America/Phoenix", "America/Los_Angeles", "2025-01-15"},
	{"half an hour later", "Asia/Kolkata", "Asia/Karachi", "2025-01-15"},
	{"fall-back abolished", "America/Los_Angeles", "America/Phoenix", "2025-11-02"},
	{"fall-back introduced", "America/Phoenix", "America/Los_Angeles", "2025-11-02"},
	{"spring-forward introduced", "Etc/GMT+8", "America/Los_Angeles", "2025-03-09"},
	{"spring-forward abolished", "America/Los_Angeles", "Etc/GMT+8", "2025-03-09"},
}

// dailyRuns are patterns by how often they run in a day.
var dailyRuns = map[string]int{"0 9 * * *": 1, "30 1 * * *": 1, "10 2 * * *": 1, "0 9,10 * * *": 2, "0,30 8-10 * * *": 6}

var catchUpRules = []storagev1.CatchUp{
	storagev1.CatchUp_CATCH_UP_NONE, storagev1.CatchUp_CATCH_UP_LATEST, storagev1.CatchUp_CATCH_UP_ALL,
}

// createDaily makes a job for each of dailyRuns, and returns their patterns by id.
func (w *world) createDaily(rule storagev1.CatchUp) (lines map[string]string) {
	lines = map[string]string{}
	for line := range dailyRuns {
		id := fmt.Sprintf("j%x", line)
		lines[id] = line
		w.create(id, &storagev1.Cron{Lines: []string{line}, Zone: testZone}, func(c *storagev1.CreateJob) {
			c.CatchUp, c.CatchUpWindowMs, c.CatchUpPerMinute = rule, 86_400_000, 6000
		})
	}
	return lines
}

// wantDailyRuns checks that each job ran as often as its pattern says on each of some days, and skipped nothing.
func (w *world) wantDailyRuns(what string, lines map[string]string, first time.Time, days int) {
	w.t.Helper()
	for id, line := range lines {
		for day := range days {
			from := first.AddDate(0, 0, day).UnixMilli()
			if runs := within(w.fired[id], from, from+86_400_000); len(runs) != dailyRuns[line] || len(w.skipped[id]) > 0 {
				w.t.Errorf("%s: %q on day %d ran at %s; %s", what, line, day, shows(runs), w.ranges(id))
			}
		}
	}
	check.Shard(w.read(), func(v check.Violation) { w.t.Errorf("%s: %s", what, v) })
}

func shows(list []int64) (out []string) {
	for _, ms := range list {
		out = append(out, show(ms))
	}
	return out
}

// evening is 22:00 of the day before, by a release: no job of dailyRuns is due near it.
func (r release) evening(t *testing.T, day string) time.Time {
	at, _ := r.zone.Instants(cron.Civil(instant(t, day+"T00:00:00Z")/1000 - 2*3600))
	return at
}

func (w *world) runUntil(at time.Time) { w.runTo(show(at.UnixMilli())) }

// upgrade has a node with other data lead.
func (w *world) upgrade(what string, r release) {
	w.t.Helper()
	w.eval = r.Evaluator
	w.walk(NewZones(&w.eval))
	if found := w.checkSchedules(w.eval); len(found) > 0 {
		w.t.Errorf("%s: verification finds %v", what, found)
	}
}

func TestEachOccurrenceRunsOnceWheneverNewRulesArrive(t *testing.T) {
	for _, c := range ruleChanges {
		older, newer := newRelease(t, "2025a", c.from), newRelease(t, "2025b", c.to)
		day := older.evening(t, c.day)
		// From well before the first occurrence of the day to well after the last, on and between the occurrences.
		for step := 0; step < 15*3; step += testtier.Size(2, 1) {
			at := day.Add(time.Duration(step) * 20 * time.Minute)
			what := fmt.Sprintf("%s at %s", c.name, show(at.UnixMilli()))
			w := newWorld(t, show(day.AddDate(0, 0, -1).UnixMilli()))
			w.eval = older.Evaluator
			lines := w.createDaily(catchUpRules[step/3%3])
			w.runUntil(at)
			w.upgrade(what, newer)
			w.runUntil(day.AddDate(0, 0, 2))
			w.wantDailyRuns(what, lines, day, 2)
			for id := range lines {
				last := w.fired[id][len(w.fired[id])-1]
				if own, _ := w.eval.instants(w.job(id).Schedule.Cron, last-1, 1); own[0] != last {
					t.Errorf("%s: %q still runs at %s on the next day", what, lines[id], show(last))
				}
			}
		}
	}
}

func TestOccurrencesMissedDuringTheUpgradeRunOnce(t *testing.T) {
	for _, c := range ruleChanges {
		older, newer := newRelease(t, "2025a", c.from), newRelease(t, "2025b", c.to)
		day := older.evening(t, c.day)
		for step := 0; step < 15*2; step += testtier.Size(3, 1) {
			at := day.Add(time.Duration(step) * 30 * time.Minute)
			what := fmt.Sprintf("%s at %s", c.name, show(at.UnixMilli()))
			w := newWorld(t, show(day.AddDate(0, 0, -1).UnixMilli()))
			w.eval = older.Evaluator
			lines := w.createDaily(storagev1.CatchUp_CATCH_UP_ALL)
			w.runUntil(at.Add(-90 * time.Minute))
			w.now = at.UnixMilli()
			w.upgrade(what, newer)
			w.runUntil(day.AddDate(0, 0, 2))
			w.wantDailyRuns(what, lines, day, 2)
		}
	}
}

func TestAnOccurrenceThatFallsDueWhileItIsMovedRunsOnce(t *testing.T) {
	older, newer := newRelease(t, "2025a", "America/Phoenix"), newRelease(t, "2025b", "America/Los_Angeles")
	day := older.evening(t, "2025-01-15")
	w := newWorld(t, show(day.UnixMilli()))
	w.eval = older.Evaluator
	lines := w.createDaily(storagev1.CatchUp_CATCH_UP_LATEST)
	w.runTo("2025-01-15T15:59:59Z")
	w.before = func() { w.now += 2000 }
	w.upgrade("at 09:00", newer)
	w.runUntil(day.AddDate(0, 0, 2))
	w.wantDailyRuns("at 09:00", lines, day, 2)
}

// While nodes differ, a leader with older data extends the horizons of a newer one, and the newer one replaces that in turn.
func TestEachOccurrenceRunsOnceWhileLeadersDiffer(t *testing.T) {
	for _, c := range ruleChanges[:3] {
		older, newer := newRelease(t, "2025a", c.from), newRelease(t, "2025b", c.to)
		for _, term := range []time.Duration{7 * time.Hour, 31 * time.Hour, 21 * 24 * time.Hour} {
			day, what := older.evening(t, c.day), fmt.Sprintf("%s, a new leader every %v", c.name, term)
			w := newWorld(t, show(day.UnixMilli()))
			w.eval = newer.Evaluator
			lines := w.createDaily(storagev1.CatchUp_CATCH_UP_LATEST)
			w.settle()
			for i, at := 0, day; at.Before(day.AddDate(0, 0, 22)); i++ {
				w.upgrade(what, []release{older, newer}[i%2])
				at = at.Add(term)
				w.runUntil(at)
			}
			w.wantDailyRuns(what, lines, day, 22)
		}
	}
}

// A node without the handover continues from the end of a horizon, whatever data that was computed with.
func TestANodeWithoutHandoverDoesNotRepeatADailyJob(t *testing.T) {
	older, newer := newRelease(t, "2025a", "America/Los_Angeles"), newRelease(t, "2025b", "America/Phoenix")
	c := &storagev1.Cron{Lines: []string{"0 9 * * *"}, Zone: testZone}
	h, err := newer.Horizon(c, instant(t, "2025-01-15T00:00:00Z"), 1)
	if err != nil {
		t.Fatal(err)
	}
	next, _ := older.instants(c, h.ToMs, 1)
	if got := shows(append(h.NextMs, next...)); !slices.Equal(got, []string{"2025-01-15T16:00:00Z", "2025-01-16T17:00:00Z"}) {
		t.Errorf("it runs at %s", got)
	}
}

func TestOccurrencesArePairedUpToThreeHoursApart(t *testing.T) {
	for zone, runs := range map[string]int{"Etc/GMT+3": 1, "Etc/GMT+4": 2} {
		w := newWorld(t, "2025-01-15T00:00:00Z")
		w.eval = newRelease(t, "2025a", "UTC").Evaluator
		w.create("j", &storagev1.Cron{Lines: []string{"0 9 * * *"}, Zone: testZone}, nil)
		w.runTo("2025-01-15T09:30:00Z")
		w.upgrade(zone, newRelease(t, "2025b", zone))
		if w.runTo("2025-01-15T23:00:00Z"); len(w.fired["j"]) != runs {
			t.Errorf("%s: it ran at %s", zone, shows(w.fired["j"]))
		}
	}
}

// After an outage, each missed day has one verdict, whether the outage ends within the stored horizon or beyond it.
func TestALongOutageAcrossNewRulesCountsEachOccurrenceOnce(t *testing.T) {
	for _, c := range ruleChanges[:2] {
		older, newer := newRelease(t, "2025a", c.from), newRelease(t, "2025b", c.to)
		for _, rule := range catchUpRules {
			for _, days := range []int{3, 16, 17, 18, 30} {
				day := older.evening(t, c.day)
				w := newWorld(t, show(day.UnixMilli()))
				w.eval = older.Evaluator
				lines := w.createDaily(rule)
				w.runUntil(day.AddDate(0, 0, 1))
				w.now = day.AddDate(0, 0, days).UnixMilli()
				w.upgrade(c.name, newer)
				w.runUntil(day.AddDate(0, 0, days+1))
				for id, line := range lines {
					verdicts := len(w.fired[id])
					for _, skipped := range w.skipped[id] {
						verdicts += int(skipped.Count)
					}
					if want := (days + 1) * dailyRuns[line]; verdicts != want {
						t.Errorf("%s, %v, %d days: %q has %d verdicts, want %d: %s", c.name, rule, days, line, verdicts, want, w.ranges(id))
					}
				}
			}
		}
	}
}

// An update moves the watermark to its own time. Taking that for a run would drop the next occurrence.
func TestTheTimeOfAnUpdateIsNotPairedWithAnOccurrence(t *testing.T) {
	older, newer := newRelease(t, "2025a", "America/Los_Angeles"), newRelease(t, "2025b", "America/Phoenix")
	every3h := &storagev1.Cron{Lines: []string{"0 */3 * * *"}, Zone: testZone}
	updated := instant(t, "2025-01-15T09:00:07Z") + 250 // 01:00:07.250 by the older rules
	h, err := older.Horizon(every3h, updated, horizon)
	if err != nil {
		t.Fatal(err)
	}
	p, err := newer.pair(&storagev1.Job{Schedule: &storagev1.Schedule{Cron: every3h}, Horizon: h, Runs: 1, WatermarkMs: updated})
	if err != nil || p.hasLastRun || p.shift(0) != -time.Hour.Milliseconds() {
		t.Errorf("%s are paired with %s: %v", shows(p.stored), shows(p.own), err)
	}
}
