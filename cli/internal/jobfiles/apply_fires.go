package jobfiles

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// shownFires is the number of upcoming fire times, and of removed ones, that a dry run shows per job.
const shownFires = 10

// knownFires is the number of fire times of the old schedule that are searched for ones that the new schedule lacks. Usually the
// first fewFires reach far enough.
const (
	knownFires = 1000
	fewFires   = 2 * shownFires
)

// fireChange describes how a job's upcoming fire times change.
type fireChange struct {
	// zones holds the time zones of the old and new schedules, without duplicates.
	zones []string
	fires []fire
	// more counts removed fire times that are not shown. atLeast is set if that count is only a lower bound.
	more    int
	atLeast bool
}

// fire is a fire time of the old schedule, the new schedule or both.
type fire struct {
	Time time.Time `json:"time"`
	// Local is the same time in the schedule's time zone.
	Local string `json:"local"`
	// Change is added, removed or kept.
	Change string `json:"change"`
}

// firesOf compares the server's previews of the current and planned schedules. It returns nil if the schedule is unchanged.
func firesOf(api *caller, s *step) (*fireChange, error) {
	var old, new *carillonv1.Schedule
	switch s.action {
	case actionCreate:
		new = s.planned.GetSchedule()
	case actionUpdate:
		old, new = s.current.GetSchedule(), s.planned.GetSchedule()
	case actionDelete:
		old = s.current.GetSchedule()
	}
	if old == nil && new == nil || proto.Equal(old, new) {
		return nil, nil
	}
	after, err := preview(api, s.id(), new, shownFires)
	if err != nil {
		return nil, err
	}
	wanted := uint32(fewFires)
	if new == nil {
		wanted = shownFires
	}
	before, err := preview(api, s.id(), old, wanted)
	if err != nil {
		return nil, err
	}
	change := compareFires(before, after)
	if change.atLeast && new != nil {
		if before, err = preview(api, s.id(), old, knownFires); err != nil {
			return nil, err
		}
		change = compareFires(before, after)
	}
	change.zones = slices.Compact(slices.DeleteFunc([]string{zoneOf(old), zoneOf(new)}, func(z string) bool { return z == "" }))
	return change, nil
}

// zoneOf returns the time zone of s, or "" if s is nil.
func zoneOf(s *carillonv1.Schedule) string {
	if s == nil {
		return ""
	}
	if zone := s.GetCron().GetZone(); zone != "" {
		return zone
	}
	return "UTC"
}

// fires holds the upcoming fire times of a schedule. all is set if the schedule has no further ones.
type fires struct {
	times []fire
	all   bool
}

func preview(api *caller, id string, s *carillonv1.Schedule, count uint32) (f fires, err error) {
	if s == nil {
		return fires{all: true}, nil
	}
	res, err := api.previewSchedule(&carillonv1.PreviewScheduleRequest{Schedule: s, JobId: id, Count: count})
	if err != nil {
		return f, fmt.Errorf("preview job %s: %w", id, err)
	}
	for _, t := range res.GetTimes() {
		if t.GetVerdict() == carillonv1.PreviewVerdict_PREVIEW_VERDICT_FIRES {
			f.times = append(f.times, fire{Time: t.GetTime().AsTime(), Local: t.GetLocal()})
		}
	}
	f.all = res.GetEnded()
	return f, nil
}

// compareFires merges the new fire times with the old ones that were removed, up to the last new time.
func compareFires(before, after fires) *fireChange {
	change := &fireChange{}
	until := func(f fire) bool { // whether after covers the time of f
		n := len(after.times)
		return after.all || n > 0 && !f.Time.After(after.times[n-1].Time)
	}
	change.atLeast = !before.all && (len(before.times) == 0 || until(before.times[len(before.times)-1]))
	removed := 0
	old := before.times
	remove := func(f fire) {
		if removed++; removed > shownFires {
			change.more++
			return
		}
		f.Change = "removed"
		change.fires = append(change.fires, f)
	}
	for _, f := range after.times {
		for len(old) > 0 && old[0].Time.Before(f.Time) {
			remove(old[0])
			old = old[1:]
		}
		f.Change = "added"
		if len(old) > 0 && old[0].Time.Equal(f.Time) {
			f.Change, old = "kept", old[1:]
		}
		change.fires = append(change.fires, f)
	}
	for _, f := range old {
		if until(f) {
			remove(f)
		}
	}
	return change
}
