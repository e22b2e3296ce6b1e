package client

import (
	"context"
	"iter"

	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// PreviewSchedule returns the times at which a schedule would fire, including the
// effects of daylight saving time and exclusions, without creating a job. Like Create,
// it returns [ErrInvalid] for an invalid schedule.
func (c *Client) PreviewSchedule(
	ctx context.Context, req *carillonv1.PreviewScheduleRequest,
) (*carillonv1.PreviewScheduleResponse, error) {
	return unary(ctx, c, standard, c.schedules.PreviewSchedule, req)
}

// ListZoneChanges iterates over the cron jobs whose upcoming times were changed by an
// update of the time zone database. It pages like [Client.ListJobs].
func (c *Client) ListZoneChanges(
	ctx context.Context, req *carillonv1.ListZoneChangesRequest,
) iter.Seq2[*carillonv1.ZoneChange, error] {
	req = proto.CloneOf(req)
	return pages(req.GetPageToken(), func(token string) ([]*carillonv1.ZoneChange, string, error) {
		req.PageToken = token
		res, err := unary(ctx, c, standard, c.schedules.ListZoneChanges, req)
		return res.GetChanges(), res.GetNextPageToken(), err
	})
}
