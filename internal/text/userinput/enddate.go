package userinput

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// This file reads a schedule's end date as versions up to 0.5.0 did, so that the server and the command line can recognize a request that
// such a version has accepted.

// FormerEndDate returns a copy of a schedule that ends with a day's last millisecond, in which it ends with that day's first. It
// returns nil for a schedule that cannot have come from an end date.
func FormerEndDate(s *carillonv1.Schedule) *carillonv1.Schedule {
	end := cmp.Or(s.GetCron().GetEnd(), s.GetEvery().GetEnd())
	if end == nil {
		return nil
	}
	// The date may have named a zone of its own, but every zone's days begin at a quarter of an hour.
	midnight := end.AsTime().Add(time.Millisecond)
	if !midnight.Truncate(15*time.Minute).Equal(midnight) || midnight.Year() <= cron.FirstYear || midnight.Year() >= cron.LastYear {
		return nil
	}
	zone, err := cron.LoadZone(cmp.Or(s.GetCron().GetZone(), "UTC"))
	if err != nil {
		return nil
	}
	const daySeconds = 24 * 60 * 60
	local, _ := zone.Local(midnight)
	start, _ := zone.Instants(local - daySeconds)
	s = proto.CloneOf(s)
	if c := s.GetCron(); c != nil {
		c.End = timestamppb.New(start)
	} else {
		s.GetEvery().End = timestamppb.New(start)
	}
	return s
}
