package statename

import (
	"fmt"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Split returns the phase of a split, followed by its progress and what it is waiting for, as in "copying, 40 % done".
func Split(s *v1.Split) string {
	text := Of(s.GetPhase())
	switch s.GetPhase() {
	case v1.SplitPhase_SPLIT_PHASE_COPYING:
		text += fmt.Sprintf(", %d %% done", s.CopiedPercent)
	case v1.SplitPhase_SPLIT_PHASE_VERIFYING:
		text += fmt.Sprintf(", %d of %d replicas done", s.VerifiedReplicas, s.Replicas)
	default:
	}
	if s.GetMessage() != "" {
		text += " (" + s.Message + ")"
	}
	return text
}

// OnOff names the state of a switch, such as that of automatic splits.
func OnOff(enabled bool) string {
	if enabled {
		return "on"
	}
	return "off"
}
