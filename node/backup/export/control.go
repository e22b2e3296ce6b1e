package export

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// Control exports the records of the control plane.
type Control struct{ Plane recovery.Reader }

// ControlPage returns one page of records. A token is the kind and name of its page's first record, separated by a slash.
func (c *Control) ControlPage(ctx context.Context, token string) (*carillonv1.ExportControlRecordsResponse, error) {
	kinds, from := recovery.BackedUpKinds(), ""
	if token != "" {
		number, name, ok := strings.Cut(token, "/")
		n, err := strconv.ParseInt(number, 10, 32)
		first := slices.Index(kinds, carillonv1.ControlRecordKind(n))
		if !ok || err != nil || first < 0 {
			return nil, gateway.Refuse(result.InvalidArgument, "page_token", "is not the next_page_token of an export of control records")
		}
		kinds, from = kinds[first:], name
	}
	res, size := &carillonv1.ExportControlRecordsResponse{}, 0
	for i, kind := range kinds {
		records, err := recovery.ReadRecords(ctx, c.Plane, kind)
		if err != nil {
			return nil, apiError(err)
		}
		for _, r := range records {
			if i == 0 && r.Name < from {
				continue
			}
			if size >= pageBytes {
				res.NextPageToken = fmt.Sprintf("%d/%s", kind, r.Name)
				return res, nil
			}
			size += len(r.Name) + len(r.Value)
			res.Records = append(res.Records, r)
		}
	}
	return res, nil
}

// Records returns all records, ordered by kind and name. They are consistent with each other if the Plane is a control.Snapshot.
func (c *Control) Records(ctx context.Context) (records []*carillonv1.ControlRecord, err error) {
	for _, kind := range recovery.BackedUpKinds() {
		more, err := recovery.ReadRecords(ctx, c.Plane, kind)
		if err != nil {
			return nil, err
		}
		records = append(records, more...)
	}
	return records, nil
}

// apiError makes an outage of the control plane an error that callers retry.
func apiError(err error) error {
	if errors.Is(err, control.ErrUnavailable) {
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: time.Second}
	}
	return err
}
