package activity

import (
	"cmp"
	"context"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

const (
	minuteMS       = 60_000
	MaxLoadHorizon = 14 * 24 * time.Hour
	// maxLoadBuckets limits the horizon divided by the bucket width. Alignment can add one more bucket.
	maxLoadBuckets = 1440
	// defaultLoadBuckets is the same limit for the default width.
	defaultLoadBuckets = 48
)

func (s *Service) GetUpcomingLoad(
	ctx context.Context, req *carillonv1.GetUpcomingLoadRequest,
) (*carillonv1.GetUpcomingLoadResponse, error) {
	q, err := loadQueryOf(req)
	if err != nil {
		return nil, err
	}
	release, err := s.counting.AcquireForScan(ctx, "too many calls are counting upcoming load at once")
	if err != nil {
		return nil, err
	}
	defer release()
	return s.Counter.Count(ctx, q, s.Clock.NowMS())
}

func loadQueryOf(req *carillonv1.GetUpcomingLoadRequest) (reads.LoadQuery, error) {
	var v validate.Violations
	v.OptionalName("tenant", req.Tenant)
	v.OptionalName("queue", req.Queue)
	q := reads.LoadQuery{Tenant: cmp.Or(req.Tenant, limits.DefaultName), Queue: req.Queue}
	q.HorizonMS = v.Duration("horizon", req.Horizon, 24*time.Hour, time.Minute, MaxLoadHorizon)
	q.WidthMS = v.Duration("bucket_width", req.BucketWidth, defaultBucketWidth(q.HorizonMS), time.Minute, 24*time.Hour)
	switch {
	case q.WidthMS%minuteMS != 0:
		v.Add("bucket_width", "is %s; it must be a whole number of minutes", validate.ShowDuration(req.BucketWidth))
	case q.WidthMS != 0 && q.HorizonMS > maxLoadBuckets*q.WidthMS:
		v.Add("bucket_width", "is %s, which divides the horizon into more than %d buckets", validate.ShowDuration(req.BucketWidth), maxLoadBuckets)
	}
	return q, v.Err()
}

func defaultBucketWidth(horizonMS int64) time.Duration {
	for _, minutes := range [...]int64{1, 5, 15, 30, 60, 180, 360} {
		if horizonMS <= defaultLoadBuckets*minutes*minuteMS {
			return time.Duration(minutes) * time.Minute
		}
	}
	return 12 * time.Hour
}
