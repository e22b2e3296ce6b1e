package statename

import (
	"fmt"
	"time"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Regions summarizes the regions, as in "home eu, epoch 1; standby us, 16/16 shards, 0.4s behind".
func Regions(r *v1.Regions) string {
	text := fmt.Sprintf("home %s, epoch %d; ", r.GetHome(), r.GetEpoch())
	if r.GetStandby() == "" {
		return text + "no standby"
	}
	text += fmt.Sprintf("standby %s, %d/%d shards", r.Standby, r.ShardsWithStandby, r.Shards)
	if r.Lag != nil {
		text += ", " + Lag(r.Lag.AsDuration()) + " behind"
	}
	return text
}

// Lag formats the lag of a standby, with tenths of a second while it is under a minute.
func Lag(d time.Duration) string {
	if d < time.Minute {
		return fmt.Sprintf("%.1fs", d.Seconds())
	}
	return d.Round(time.Second).String()
}

// Switchover describes a switchover's phase and progress.
func Switchover(s *v1.Switchover) string {
	text := Of(s.GetPhase())
	if s.GetTotal() > 0 {
		text += fmt.Sprintf(", %d of %d done", s.Done, s.Total)
	}
	if s.GetMessage() != "" {
		text += " (" + s.Message + ")"
	}
	return text
}
