package client

import (
	"context"
	"iter"

	"github.com/carillon-scheduler/carillon/internal/api/paging"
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
	return paging.Items(pages(ctx, c, standard, c.schedules.ListZoneChanges, req), (*carillonv1.ListZoneChangesResponse).GetChanges)
}
