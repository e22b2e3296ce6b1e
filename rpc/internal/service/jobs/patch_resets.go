package jobs

import (
	"context"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// maxListedPaths is how many paths one list in a warning names.
const maxListedPaths = 6

// mayReset reports whether an update gives a new value for a whole field whose omitted parts are then reset.
func (u *nestedUpdate) mayReset() bool {
	sent := u.wholeValues()
	return sent.Retry != nil || timetable.IsRecurring(sent.Schedule) || len(sent.Labels) > 0
}

// wholeValues returns the schedule, retry policy and labels that the update replaces as a whole.
func (u *nestedUpdate) wholeValues() *carillonv1.JobPatch {
	replaces := func(name string) bool {
		return slices.Contains(u.fields, name) && !slices.ContainsFunc(u.paths, func(p validate.MaskPath) bool { return string(p.Fields[0].Name()) == name })
	}
	sent := &carillonv1.JobPatch{}
	if replaces("schedule") {
		sent.Schedule = u.patch.Schedule
	}
	if replaces("retry") {
		sent.Retry = u.patch.Retry
	}
	if replaces("labels") {
		sent.Labels = u.patch.Labels
	}
	return sent
}

// warnOfResets warns of the settings that an update changed by omitting them. before is nil if it could not be read.
func warnOfResets(ctx context.Context, sent *carillonv1.JobPatch, before, after *carillonv1.Job) {
	if before == nil || before.Incarnation != after.Incarnation || before.Version+1 != after.Version ||
		!guard.CallerOf(ctx).MayRead(before.Tenant, before.Queue) {
		return
	}
	var d resets
	if sent.Schedule != nil {
		d.compare("schedule.", sent.Schedule.ProtoReflect(), before.Schedule.ProtoReflect(), after.Schedule.ProtoReflect())
	}
	if sent.Retry != nil {
		d.compare("retry.", sent.Retry.ProtoReflect(), before.Retry.ProtoReflect(), after.Retry.ProtoReflect())
	}
	if len(sent.Labels) > 0 {
		d.compareLabels(sent.Labels, before.Labels)
	}
	if len(d.reset) == 0 {
		return
	}
	remedy := "send every value that is to be kept"
	if len(d.given) > 0 {
		remedy += ", or name only the parts to change: update_mask=" + listPaths(d.given, ",")
	}
	call.WarnOfState(ctx, "settings_reset", "the update omitted and therefore reset %s, because a schedule, a retry policy and labels are each replaced as a whole; %s",
		listPaths(d.reset, ", "), remedy)
}

func listPaths(paths []string, separator string) string {
	if len(paths) > maxListedPaths {
		paths = append(slices.Clone(paths[:maxListedPaths]), "...")
	}
	return strings.Join(paths, separator)
}

// resets collects the paths that an update changed by giving a value, and those that it changed by giving none.
type resets struct{ given, reset []string }

func (d *resets) compare(prefix string, sent, before, after protoreflect.Message) {
	fields := sent.Descriptor().Fields()
	for i := range fields.Len() {
		fd := fields.Get(i)
		path := prefix + string(fd.Name())
		switch oneof := fd.ContainingOneof(); {
		case before.Get(fd).Equal(after.Get(fd)):
		case oneof != nil && !oneof.IsSynthetic() && !(sent.Has(fd) && before.Has(fd) && after.Has(fd)):
			// The kind of schedule changed, which is what the caller asked for.
			if sent.Has(fd) {
				d.given = append(d.given, path)
			}
		case validate.HasSubfields(fd):
			d.compare(path+".", sent.Get(fd).Message(), before.Get(fd).Message(), after.Get(fd).Message())
		case sent.Has(fd):
			d.given = append(d.given, path)
		case !isDerived(path, sent, before, after):
			d.reset = append(d.reset, path)
		}
	}
}

// isDerived reports whether an omitted setting changed because its value follows from another one, and not to a fixed default.
// The messages are those that contain the setting.
func isDerived(path string, sent, before, after protoreflect.Message) bool {
	switch path {
	case "retry.max_delay":
		was := before.Interface().(*carillonv1.RetryPolicy)
		return was.GetMaxDelay().AsDuration() == max(limits.DefaultMaxDelay, was.GetFirstDelay().AsDuration())
	case "schedule.cron.zone": // a line can name the zone
		return after.Interface().(*carillonv1.Cron).GetZone() != "UTC"
	case "schedule.every.anchor":
		was := before.Interface().(*carillonv1.Every)
		return sent.Interface().(*carillonv1.Every).GetStart() != nil && (was.Start == nil || was.Start.AsTime().Equal(was.Anchor.AsTime()))
	}
	return false
}

func (d *resets) compareLabels(sent, before map[string]string) {
	for _, key := range slices.Sorted(maps.Keys(sent)) {
		if old, ok := before[key]; !ok || old != sent[key] {
			d.given = append(d.given, "labels."+key)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(before)) {
		if _, ok := sent[key]; !ok {
			d.reset = append(d.reset, "labels."+key)
		}
	}
}
