package integration

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// archivedHistory is what 'backup list' says about a history.
type archivedHistory struct {
	Restorable, Gaps []struct{ From, To time.Time }
}

// list returns the site's only history.
func (a *archiveSite) list() archivedHistory {
	a.t.Helper()
	out, stderr, _ := recoveryCLI{server: &server{t: a.t}}.run("backup", "list", "--from", a.location, "-o", "json")
	var listed struct{ Histories []archivedHistory }
	if err := json.Unmarshal([]byte(out), &listed); err != nil || len(listed.Histories) != 1 || len(listed.Histories[0].Restorable) == 0 {
		a.t.Fatalf("backup list: %v\n%s%s", err, out, stderr)
	}
	return listed.Histories[0]
}

// requireUnbroken checks that the site can restore every time from one to another and has no later gap, and returns its last time.
// An earlier gap is possible while a cluster forms, if a replica that began with a snapshot becomes the leader.
func (a *archiveSite) requireUnbroken(from, to time.Time) (end time.Time) {
	a.t.Helper()
	h := a.list()
	last := h.Restorable[len(h.Restorable)-1]
	if len(h.Gaps) >= len(h.Restorable) || last.From.After(from) || last.To.Before(to) {
		a.t.Fatalf("the archive has %+v, want all times from %v to %v", h, from, to)
	}
	return last.To
}

// bases returns the manifests of the site's bases, oldest first.
func (a *archiveSite) bases() (bases []archive.Base) {
	a.t.Helper()
	for _, name := range a.objects(".json") {
		if strings.Contains(name, "/bases/") {
			var manifest struct{ Body archive.Base }
			requireOK(a.t, json.Unmarshal(a.read(name), &manifest))
			bases = append(bases, manifest.Body)
		}
	}
	return bases
}

// virtualMorning returns the flags of a virtual clock that stays in the past for a test's twelve hours, as a restore requires.
func virtualMorning() []string {
	return []string{"--virtual-clock", time.Now().Add(-13 * time.Hour).Truncate(time.Hour).Format(time.RFC3339)}
}

// archiveNow returns a restorable time after everything that a node with a virtual clock has acknowledged, and before what follows.
func (s *server) archiveNow() time.Time {
	s.t.Helper()
	at := s.now().Add(time.Second)
	s.advance(at.Add(time.Second))
	s.awaitRecoveryPoint(at)
	return at
}

// createForNextYear creates jobs that stay pending, whatever the clock does.
func (s *server) createForNextYear(prefix string, n int) {
	s.t.Helper()
	s.createMany(n, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: fmt.Sprint(prefix, i), Schedule: in(365 * 24 * time.Hour)}
	})
}

func (s *server) requireJobCount(want uint64) {
	s.t.Helper()
	if got := s.backlog().GetJobs(); got != want {
		s.t.Fatalf("there are %d jobs, want %d", got, want)
	}
}

func eventIDs(events []*client.Event) (ids []string) {
	for _, e := range events {
		ids = append(ids, e.GetId()+" "+e.GetJobId())
	}
	slices.Sort(ids)
	return ids
}

func TestArchiveHasNoGapAfterALeaderIsKilledDuringAnUpload(t *testing.T) {
	parallel(t)
	site, f := newArchiveSite(t), newFleet(t, 3, "--shards", "1")
	site.attach(f.nodes...)
	f.start()
	f.awaitControlVoters()
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	began := f.nodes[0].awaitRecoveryPoint(time.Now())
	acknowledged, stopLoad := f.createContinuously()
	awaitMoreJobs := func() {
		goal := acknowledged.Load() + 10
		await(t, "more jobs are acknowledged", func() bool { return acknowledged.Load() >= goal })
	}
	awaitMoreJobs()

	leader, bases := f.leader(0), len(site.bases())
	isStalled, release := site.stallUploads(leader)
	await(t, "the leader's upload is in flight", isStalled)
	awaitMoreJobs()
	leader.kill()
	release()
	awaitMoreJobs()
	stopLoad()
	end := f.others(leader)[0].awaitRecoveryPoint(time.Now())
	for _, s := range f.nodes {
		s.kill()
	}

	site.requireUnbroken(began, end)
	if got := len(site.bases()); got != bases {
		t.Errorf("there are %d bases instead of %d, so the next leader did not continue the log", got, bases)
	}
	restored := site.startRestored(end)
	restored.hasJobs("submitted-", int(acknowledged.Load()))
	restored.must(site.command("verify")...)
}

func TestArchiveOfAnIdleClusterKeepsAdvancing(t *testing.T) {
	parallel(t)
	site := newArchiveSite(t)
	c := site.startNode("--shards", "2")
	c.createForNextYear("job-", 5)
	began := c.awaitRecoveryPoint(time.Now())
	end := c.awaitRecoveryPoint(began.Add(time.Second))
	site.requireUnbroken(began, end)
	await(t, "the metric has the recovery point", func() bool {
		return c.metric("carillon_archive_recovery_point_timestamp_seconds") >= float64(end.Unix())
	})
	if status := c.must("cluster", "status"); !strings.Contains(status, "ago) in "+site.location+"\n") {
		t.Errorf("the status lacks the recovery point:\n%s", status)
	}
	site.startRestored(end).requireJobCount(5)
}

func TestArchiveOutageBeyondTheHoldLeavesAGapButStopsNoJobs(t *testing.T) {
	parallel(t)
	site := newArchiveSite(t)
	c := site.startNode(append(virtualMorning(), "--shards", "1", "--archive-log-bytes", "1MiB")...)
	c.createForNextYear("before-", 5)
	before := c.archiveNow()

	site.setOutage(true)
	c.advanceBy(time.Minute)
	large := uint64(0)
	await(t, "the node drops entries that the archive lacks", func() bool {
		large++
		c.create(&carillonv1.JobSpec{Schedule: in(365 * 24 * time.Hour), Payload: []byte(strings.Repeat("x", 200<<10))})
		return slices.Equal(c.status().GetArchive().GetShardsAwaitingBase(), []uint32{1})
	})
	c.create(&carillonv1.JobSpec{Id: "during", Queue: "work", Schedule: in(0)})
	c.advanceBy(time.Minute)
	c.complete(succeeded(c.claimOne("w", "work"), "w", ""), succeededState)
	during := c.now()
	c.advanceBy(time.Minute)
	c.awaitSamples(`carillon_alarm_raised{alarm="archive-behind"} 1`)
	c.awaitSamples("carillon_archive_dropped_holds_total 1")
	if status := c.must("cluster", "status"); !strings.Contains(status, "awaiting a base of 1 shard") || !strings.Contains(status, "archive problem") {
		t.Errorf("the status does not explain the outage:\n%s", status)
	}

	site.setOutage(false)
	c.awaitRecoveryPoint(during)
	after := c.archiveNow()
	c.awaitSamples(`carillon_alarm_raised{alarm="archive-behind"} 0`)
	jobs := c.backlog().GetJobs()
	c.kill()
	if h := site.list(); len(h.Gaps) != 1 || h.Gaps[0].From.After(during) || h.Gaps[0].To.Before(during) || jobs < 5+large {
		t.Fatalf("%d jobs were accepted, and the archive has %+v; want a gap around %v", jobs, h, during)
	}
	c.fails(1, "gap", site.restoreArgs(newRestoreTarget(t).server, during)...)
	site.startRestored(before).requireJobCount(5)
	site.startRestored(after).requireJobCount(jobs)
}

func TestArchiveReplaysALevelChangeASplitAndAnEventTrim(t *testing.T) {
	parallel(t)
	site, c := newArchiveSite(t), newRestoreTarget(t)
	c.binary, c.args = previousBinary(t), append(virtualMorning(), "--shards", "1", "--raise-level-after", "1s", "--event-retention", "1h")
	site.attach(c.server)
	c.start()
	c.awaitSamples(fmt.Sprint("carillon_level ", bound.MaxLevel-1))
	c.awaitRecoveryPoint(time.Time{})
	c.createForNextYear("old-", 20)
	c.create(&carillonv1.JobSpec{Id: "hourly", Queue: "tick", Schedule: every(time.Hour, c.now().Add(time.Hour))})
	beforeAll := c.archiveNow()
	c.stopCleanly()

	c.binary = ""
	c.startAt(beforeAll.Add(time.Minute))
	c.awaitSamples(fmt.Sprint("carillon_level ", bound.MaxLevel))
	c.advanceBy(90 * time.Minute)
	c.createForNextYear("raised-", 20)
	await(t, "the old events are trimmed", func() bool {
		c.advanceBy(10 * time.Second)
		return !slices.ContainsFunc(c.allEvents(nil), func(e *client.Event) bool { return strings.HasPrefix(e.GetJobId(), "old-") })
	})
	c.archiveNow()
	c.must("cluster", "split", "1")
	c.createForNextYear("split-", 20)
	c.complete(succeeded(c.claimOne("w", "tick"), "w", ""), succeededState)
	end := c.archiveNow()
	events := eventIDs(c.allEvents(nil))
	c.kill()

	site.requireUnbroken(beforeAll, end)
	for _, base := range site.bases() {
		if base.Shard == 1 && base.Level == bound.MaxLevel {
			t.Fatalf("base %s spares the replay the level change", base.Name)
		}
	}
	c.must(site.command("verify")...) // It replays the parent up to its seal, and compares every hash chain.
	restored := site.startRestored(end)
	restored.wantClean(2, 1)
	restored.requireJobCount(61)
	if got := eventIDs(restored.allEvents(nil)); !slices.Equal(got, events) {
		t.Errorf("the restored events are\n%q, want\n%q", got, events)
	}
	restored = site.startRestored(beforeAll)
	restored.wantClean(1, 1)
	restored.requireJobCount(21)
}

func TestArchiveLetsALaggingConsumerContinueWithTheSameEventIDs(t *testing.T) {
	parallel(t)
	site := newArchiveSite(t)
	c := site.startNode(append(virtualMorning(), "--shards", "2")...)
	readOn := func(s *server) (consumer *carillonv1.EventConsumer, events []*client.Event) {
		consumer = call(t, s.events().GetEventConsumer, &carillonv1.GetEventConsumerRequest{Name: "billing"}).GetConsumer()
		for {
			page := call(t, s.events().ReadEvents, &carillonv1.ReadEventsRequest{Filter: consumer.GetFilter(), Cursor: consumer.GetCursor()})
			if events, consumer.Cursor = append(events, page.Events...), page.Cursor; page.CaughtUp {
				return consumer, events
			}
		}
	}
	commit := func(s *server, consumer *carillonv1.EventConsumer) {
		call(t, s.events().CommitEventConsumer, &carillonv1.CommitEventConsumerRequest{
			Name: "billing", Cursor: consumer.GetCursor(), ExpectedVersion: consumer.GetVersion(),
		})
	}
	c.must("events", "consumers", "create", "billing")
	c.createForNextYear("read-", 10)
	consumer, _ := readOn(c.server)
	commit(c.server, consumer)
	c.archiveNow()
	c.createForNextYear("unread-", 10)
	at := c.archiveNow()
	_, unread := readOn(c.server)
	c.createForNextYear("lost-", 10)
	c.archiveNow()
	c.kill()

	restored := site.startRestored(at)
	restored.quarantine("release", "--yes")
	consumer, got := readOn(restored.server)
	if len(unread) != 10 || !slices.Equal(eventIDs(got), eventIDs(unread)) {
		t.Fatalf("the consumer continues with\n%q, want\n%q", eventIDs(got), eventIDs(unread))
	}
	commit(restored.server, consumer)
	restored.createForNextYear("new-", 1)
	if _, got = readOn(restored.server); len(got) != 1 || got[0].GetJobId() != "new-0" {
		t.Errorf("after the release, the consumer reads %q", eventIDs(got))
	}
}

func TestArchiveErrorsNameTheUnusableObject(t *testing.T) {
	parallel(t)
	site := newArchiveSite(t)
	c := site.startNode(append(virtualMorning(), "--shards", "1")...)
	earlier, noise := c.archiveNow(), noiseOf(32<<10)
	c.create(&carillonv1.JobSpec{Id: "large", Schedule: in(365 * 24 * time.Hour), Payload: noise})
	c.archiveNow()
	end := c.archiveNow()
	c.kill()
	segments := site.objects(".seg")
	segment := segments[slices.IndexFunc(segments, func(name string) bool { return len(site.read(name)) > len(noise) })]
	intact, base := site.read(segment), site.objects(".zst.age")[0]

	wrongKey, _ := writeAgeKey(t)
	for _, args := range [][]string{site.command("verify"), site.restoreArgs(newRestoreTarget(t).server, end)} {
		args[slices.Index(args, site.keyFile)] = wrongKey
		if out, stderr, code := c.run(args...); code != 1 || !strings.Contains(out+stderr, "key") ||
			!slices.ContainsFunc(append(segments, base), func(name string) bool { return strings.Contains(out+stderr, name) }) {
			t.Errorf("backup %s with a wrong key: exit code %d\n%s%s", args[1], code, out, stderr)
		}
	}

	flipped := slices.Clone(intact)
	flipped[len(flipped)/2] ^= 1
	target := newRestoreTarget(t)
	for fault, content := range map[string][]byte{"altered": flipped, "truncated": intact[:len(intact)/2], "missing": nil, "foreign": site.read(segments[0])} {
		site.write(segment, content)
		for _, args := range [][]string{site.command("verify"), site.restoreArgs(target.server, end)} {
			if out, stderr, code := c.run(args...); code != 1 || !strings.Contains(out+stderr, segment) {
				t.Errorf("backup %s does not name the %s segment %s: exit code %d\n%s%s", args[1], fault, segment, code, out, stderr)
			}
		}
	}
	site.startRestored(earlier.Add(-time.Second)).requireJobCount(0)
	site.write(segment, intact)
	c.must(site.restoreArgs(target.server, end)...)
	target.start()
	target.job("large")
}

// noiseOf returns bytes that do not compress.
func noiseOf(size int) []byte {
	noise := make([]byte, size)
	_, _ = rand.Read(noise) // It never fails.
	return noise
}

func TestArchiveRestoresEveryListedTimeAfterACrashWhilePruning(t *testing.T) {
	parallel(t)
	site := newArchiveSite(t)
	c := site.startNode(append(virtualMorning(), "--shards", "1", "--archive-base-every", "1h", "--archive-retention", "24h")...)
	// Each hour has a base and one more job.
	var created []time.Time
	for hour := range 5 {
		c.advanceBy(time.Hour)
		await(t, "the next base", func() bool { return len(site.bases()) >= hour+2 })
		c.archiveNow()
		created = append(created, c.now())
		c.createForNextYear(fmt.Sprint("hour-", hour, "-"), 1)
		c.archiveNow()
	}
	stopped, oldestSegment, oldestBase := c.now(), site.objects(".seg")[0], site.objects(".zst.age")[0]
	c.stopCleanly()

	release := site.obstructPruning()
	c.setFlag("--archive-retention", "2h")
	c.startAt(stopped)
	await(t, "pruning has removed the oldest manifest", func() bool {
		return len(site.objects(strings.TrimSuffix(oldestBase, ".zst.age")+".json")) == 0
	})
	c.kill()
	release()
	h := site.list()
	if len(site.objects(oldestSegment)) == 0 || len(h.Restorable) != 1 || h.Restorable[0].From.After(stopped.Add(-2*time.Hour)) {
		t.Fatalf("pruning was not interrupted, or has removed times within the retention: %+v", h)
	}
	c.must(site.command("verify")...)
	from, to := h.Restorable[0].From, h.Restorable[0].To
	for _, at := range []time.Time{from, from.Add(to.Sub(from) / 2), to} {
		restored := site.startRestored(at)
		restored.requireJobCount(uint64(len(slices.DeleteFunc(slices.Clone(created), at.Before))))
		restored.kill()
	}
	c.fails(1, "begins at", site.restoreArgs(newRestoreTarget(t).server, created[0])...)

	c.startAt(stopped)
	await(t, "pruning finishes", func() bool { return len(site.objects(oldestSegment))+len(site.objects(oldestBase)) == 0 })
	c.kill()
	site.requireUnbroken(from, to)
	c.must(site.command("verify")...)
}
