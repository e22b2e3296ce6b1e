package rpc

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	maxLoadHorizon = 14 * 24 * time.Hour
	// maxLoadBuckets limits the horizon divided by the bucket width. Alignment can add one more bucket.
	maxLoadBuckets = 1440
	// defaultLoadBuckets is the same limit for the default width.
	defaultLoadBuckets = 48
)

// loadQuery is a validated GetUpcomingLoadRequest. It identifies a count.
type loadQuery struct {
	tenant, queue      string
	horizonMS, widthMS int64
}

func (s *loadService) getUpcomingLoad(
	ctx context.Context, req *carillonv1.GetUpcomingLoadRequest,
) (*carillonv1.GetUpcomingLoadResponse, error) {
	query, err := loadQueryOf(req)
	if err != nil {
		return nil, err
	}
	release, err := s.acquire(ctx)
	if err != nil {
		return nil, err
	}
	defer release()
	count, err := s.advance(ctx, query)
	if err != nil {
		return nil, err
	}
	minutes, accuracy := count.estimate()
	return &carillonv1.GetUpcomingLoadResponse{
		Buckets: loadBuckets(count.window.startMS, query.widthMS, minutes), Accuracy: accuracy,
		BucketWidth: durationpb.New(time.Duration(query.widthMS) * time.Millisecond), CountTime: timeOf(count.window.fromMS),
		CountedShards: uint32(count.totalShards - len(count.pending)), TotalShards: uint32(count.totalShards),
	}, nil
}

func loadQueryOf(req *carillonv1.GetUpcomingLoadRequest) (loadQuery, error) {
	var v violations
	v.optionalName("tenant", req.Tenant)
	v.optionalName("queue", req.Queue)
	q := loadQuery{tenant: cmp.Or(req.Tenant, defaultName), queue: req.Queue}
	q.horizonMS = v.duration("horizon", req.Horizon, 24*time.Hour, time.Minute, maxLoadHorizon)
	q.widthMS = v.duration("bucket_width", req.BucketWidth, defaultBucketWidth(q.horizonMS), time.Minute, 24*time.Hour)
	switch {
	case q.widthMS%minuteMS != 0:
		v.add("bucket_width", "is %s; it must be a whole number of minutes", showDuration(req.BucketWidth))
	case q.widthMS != 0 && q.horizonMS > maxLoadBuckets*q.widthMS:
		v.add("bucket_width", "is %s, which divides the horizon into more than %d buckets", showDuration(req.BucketWidth), maxLoadBuckets)
	}
	return q, v.err()
}

func defaultBucketWidth(horizonMS int64) time.Duration {
	for _, minutes := range [...]int64{1, 5, 15, 30, 60, 180, 360} {
		if horizonMS <= defaultLoadBuckets*minutes*minuteMS {
			return time.Duration(minutes) * time.Minute
		}
	}
	return 12 * time.Hour
}

// loadBuckets groups consecutive minutes, of which the first begins at startMS, into buckets.
func loadBuckets(startMS, widthMS int64, minutes loadMinutes) []*carillonv1.LoadBucket {
	var buckets []*carillonv1.LoadBucket
	for i, minute := range minutes {
		atMS := startMS + int64(i)*minuteMS
		if atMS%widthMS == 0 {
			buckets = append(buckets, &carillonv1.LoadBucket{StartTime: timeOf(atMS)})
		}
		b := buckets[len(buckets)-1]
		b.OneShot += minute.oneShot
		b.Recurring += minute.recurring
		if runs := minute.oneShot + minute.recurring; runs > b.PeakMinuteRuns {
			b.PeakMinute, b.PeakMinuteRuns = timeOf(atMS), runs
		}
	}
	return buckets
}
