package settings

import (
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func SamePause(a, b *storagev1.Pause) bool {
	return a.GetBy() == b.GetBy() && a.GetUntilMs() == b.GetUntilMs() && a.GetResume() == b.GetResume()
}

// HasPassed reports whether a pause has an end time and has reached it.
func HasPassed(p *storagev1.Pause, nowMS int64) bool {
	return p.GetUntilMs() != 0 && p.GetUntilMs() <= nowMS
}

// Paused is the pause state that queue and tenant settings have in common.
type Paused struct {
	Paused bool
	Reason string
	Pause  *storagev1.Pause
}

// At returns the effective state at nowMS, treating an expired pause as ended.
func (p Paused) At(nowMS int64) Paused {
	if !p.Paused || HasPassed(p.Pause, nowMS) {
		return Paused{Pause: &storagev1.Pause{Resume: p.Pause.GetResume()}}
	}
	return p
}

// Patched returns p with the named fields taken from patch. A new pause inherits nothing from an earlier one. An ended pause
// keeps its resume policy, which the shards apply to the occurrences that fell due.
func (p Paused) Patched(fields []string, patch Paused, nowMS int64) Paused {
	p = p.At(nowMS)
	out := Paused{Paused: p.Paused, Reason: p.Reason, Pause: p.Pause.CloneVT()}
	if out.Pause == nil {
		out.Pause = &storagev1.Pause{}
	}
	if slices.Contains(fields, "paused") {
		out.Paused = patch.Paused
		if out.Paused && !p.Paused {
			out.Pause = &storagev1.Pause{}
		}
	}
	for _, field := range fields {
		switch field {
		case "pause_reason":
			out.Reason = patch.Reason
		case "paused_by":
			out.Pause.By = patch.Pause.GetBy()
		case "pause_until":
			out.Pause.UntilMs = patch.Pause.GetUntilMs()
		case "resume_rule":
			out.Pause.Resume = patch.Pause.GetResume()
		}
	}
	return out.At(nowMS)
}
