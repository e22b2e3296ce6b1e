package notify

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	dead      = carillonv1.EventType_EVENT_TYPE_DEAD
	skipped   = carillonv1.EventType_EVENT_TYPE_SKIPPED
	succeeded = carillonv1.EventType_EVENT_TYPE_SUCCEEDED
)

// timeline feeds events to incidents on a clock of its own.
type timeline struct {
	incidents
	t      *testing.T
	now    time.Time
	events int
}

func newTimeline(t *testing.T) *timeline {
	return &timeline{incidents: incidents{interval: time.Hour}, t: t, now: time.Date(2027, 3, 1, 0, 0, 0, 0, time.UTC)}
}

func (l *timeline) wait(d time.Duration) { l.now = l.now.Add(d) }

func (l *timeline) happen(what carillonv1.EventType, job, reason string) *client.Event {
	l.events++
	at := timestamppb.New(l.now)
	e := &client.Event{Id: fmt.Sprint(l.events), Type: what, Queue: "q", JobId: job, Reason: reason, Time: at, ScheduledTime: at}
	l.deliver(e)
	return e
}

func (l *timeline) deliver(e *client.Event) {
	l.add([]*client.Event{e}, map[jobKey]*audience{keyOf(e): {recurring: true}}, l.now)
}

// expect delivers the messages that are due, and compares their subjects.
func (l *timeline) expect(want ...string) {
	l.t.Helper()
	l.expire(l.now)
	var got []string
	for in := l.due(l.now, claimAll); in != nil; in = l.due(l.now, claimAll) {
		got = append(got, in.message("").Subject())
		l.delivered(in, l.now)
	}
	if !slices.Equal(got, want) {
		l.t.Errorf("at %s: got %q, want %q", l.now.Format(time.TimeOnly), got, want)
	}
}

func TestRepeatsAreGroupedAndRecoveryIsAnnounced(t *testing.T) {
	l := newTimeline(t)
	l.happen(succeeded, "a", "")
	l.expect()
	l.happen(dead, "a", "")
	l.expect("Job a failed")
	l.happen(dead, "a", "")
	l.deliver(l.happen(dead, "a", "")) // delivered twice
	l.wait(time.Hour - 1)
	l.expect()
	l.wait(1)
	l.expect("Job a had 2 failed runs since the last message")
	l.happen(dead, "a", "")
	l.wait(time.Minute)
	l.happen(succeeded, "a", "")
	l.happen(succeeded, "a", "")
	l.expect("Job a recovered after 4 failed runs")
	l.wait(time.Hour)
	if l.expect(); len(l.List) != 0 {
		t.Errorf("%d incidents remain", len(l.List))
	}
}

func TestProblemThatEndedDuringAnOutageIsStillReported(t *testing.T) {
	l := newTimeline(t)
	for _, what := range []carillonv1.EventType{dead, dead, succeeded, dead} {
		l.happen(what, "a", "")
	}
	l.expect("Job a had 2 failed runs", "Job a recovered after 2 failed runs", "Job a failed")
}

func TestYearlyJobRecovers(t *testing.T) {
	l := newTimeline(t)
	l.happen(skipped, "a", "skipped_paused")
	l.happen(skipped, "a", "skipped_missed")
	l.expect("Job a had 1 missed run")
	l.wait(recurringLifetime)
	l.expect()
	l.happen(succeeded, "a", "")
	l.expect("Job a recovered after 1 missed run")
}

func TestOverlappingRunsAreGroupedDespiteSuccessesBetweenThem(t *testing.T) {
	l := newTimeline(t)
	l.happen(skipped, "a", "skipped_overlap")
	l.expect("Job a had 1 skipped run")
	for range 29 {
		l.wait(time.Minute)
		l.happen(succeeded, "a", "")
		l.wait(time.Minute)
		l.happen(skipped, "a", "skipped_overlap")
		l.expect()
	}
	l.wait(2 * time.Minute)
	l.expect("Job a had 29 skipped runs since the last message")
	l.wait(58 * time.Minute)
	l.happen(succeeded, "a", "")
	l.expect("Job a recovered after 30 skipped runs")
}

func TestFlappingJobIsGrouped(t *testing.T) {
	l := newTimeline(t)
	for range 10 {
		l.happen(dead, "a", "")
		l.happen(succeeded, "a", "")
	}
	const failed, recovered = "Job a failed", "Job a recovered after 1 failed run"
	l.expect(failed, recovered, failed, recovered, "Job a had 8 failed runs")
}

func TestExcessJobsOfAQueueShareAMessage(t *testing.T) {
	l := newTimeline(t)
	for i := range maxNewPerQueue {
		l.happen(dead, fmt.Sprint(i), "")
		l.expect(fmt.Sprintf("Job %d failed", i))
	}
	for i := range 1000 {
		l.happen(dead, fmt.Sprint("more", i), "")
	}
	if named := l.due(l.now, claimAll).Jobs; len(named) != maxNewPerQueue {
		t.Errorf("the message names %q", named)
	}
	l.expect("Queue q had 1000 failed runs of further jobs")
	l.happen(dead, "last", "")
	l.expect()
	l.wait(time.Hour)
	l.happen(dead, "new", "")
	l.expect("Queue q had 1 failed run of further jobs", "Job new failed")
}

func TestRejectedMessageIsRetriedForFiveDaysAndDelaysNoOther(t *testing.T) {
	l := newTimeline(t)
	began := l.now
	l.happen(dead, "a", "")
	l.happen(dead, "b", "")
	delay := l.rejected(l.due(l.now, claimAll), l.now)
	l.expect("Job b failed")
	for len(l.expire(l.now)) == 0 {
		l.wait(delay)
		delay = l.rejected(l.due(l.now, claimAll), l.now)
	}
	if took := l.now.Sub(began); took > rejectionLifetime || took < rejectionLifetime-lastRejectionDelay {
		t.Errorf("gave up after %s", took)
	}
}

func claimAll(*incident) bool { return true }
