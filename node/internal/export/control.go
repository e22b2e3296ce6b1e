package export

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/node/internal/identity"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	firstKind = carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_QUEUE
	lastKind  = carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_AUTO_SPLIT
)

// Plane is the part of the control plane that a backup reads.
type Plane interface {
	ListSettings(ctx context.Context, kind control.SettingKind) ([]control.Setting, error)
	ReadAccess(ctx context.Context) (control.AccessRecords, error)
	ListRecords(ctx context.Context, prefix string) ([]control.Record, error)
	GetAutoSplit(ctx context.Context) (control.AutoSplitRecord, error)
}

// Control exports the records of the control plane.
type Control struct{ Plane Plane }

// ControlPage returns one page of records. A token is the kind and name of its page's first record, separated by a slash.
func (c *Control) ControlPage(ctx context.Context, token string) (*carillonv1.ExportControlRecordsResponse, error) {
	kind, from := firstKind, ""
	if token != "" {
		number, name, ok := strings.Cut(token, "/")
		n, err := strconv.ParseInt(number, 10, 32)
		if kind, from = carillonv1.ControlRecordKind(n), name; !ok || err != nil || kind < firstKind || kind > lastKind {
			return nil, gateway.Refuse(fsm.InvalidArgument, "page_token", "is not the next_page_token of an export of control records")
		}
	}
	res, size := &carillonv1.ExportControlRecordsResponse{}, 0
	for ; kind <= lastKind; kind, from = kind+1, "" {
		values, err := c.values(ctx, kind)
		if err != nil {
			return nil, apiError(err)
		}
		for _, name := range slices.Sorted(maps.Keys(values)) {
			if name < from {
				continue
			}
			if size >= pageBytes {
				res.NextPageToken = fmt.Sprintf("%d/%s", kind, name)
				return res, nil
			}
			size += len(name) + len(values[name])
			res.Records = append(res.Records, &carillonv1.ControlRecord{Kind: kind, Name: name, Value: values[name]})
		}
	}
	return res, nil
}

// Records returns all records, ordered by kind and name. They are consistent with each other if the Plane is a control.Snapshot.
func (c *Control) Records(ctx context.Context) (records []*carillonv1.ControlRecord, err error) {
	for kind := firstKind; kind <= lastKind; kind++ {
		values, err := c.values(ctx, kind)
		if err != nil {
			return nil, err
		}
		for _, name := range slices.Sorted(maps.Keys(values)) {
			records = append(records, &carillonv1.ControlRecord{Kind: kind, Name: name, Value: values[name]})
		}
	}
	return records, nil
}

// values returns the records of one kind by name.
func (c *Control) values(ctx context.Context, kind carillonv1.ControlRecordKind) (map[string][]byte, error) {
	switch kind {
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_QUEUE:
		return c.settings(ctx, control.Queue, func(s control.Setting) ([]byte, error) { return s.Queue.MarshalVT() })
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_TENANT:
		return c.settings(ctx, control.Tenant, func(s control.Setting) ([]byte, error) { return s.Tenant.MarshalVT() })
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_PAUSE_RULE:
		return c.settings(ctx, control.PauseRule, func(s control.Setting) ([]byte, error) { return s.Rule.MarshalVT() })
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_ACCESS:
		records, err := c.Plane.ReadAccess(ctx)
		values := maps.Clone(records.Values)
		maps.DeleteFunc(values, func(key string, _ []byte) bool { return !identity.IsBackedUp(key) })
		return values, err
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_AUTO_SPLIT:
		r, err := c.Plane.GetAutoSplit(ctx)
		if err != nil || r.Revision == 0 { // an older release can restore a backup without this kind
			return nil, err
		}
		value, err := json.Marshal(r.AutoSplitSettings)
		return map[string][]byte{"auto-split": value}, err
	default:
		records, err := c.Plane.ListRecords(ctx, control.ConsumerRecords)
		values := map[string][]byte{}
		for _, r := range records {
			values[strings.TrimPrefix(r.Key, control.ConsumerRecords)] = r.Value
		}
		return values, err
	}
}

func (c *Control) settings(
	ctx context.Context, kind control.SettingKind, encode func(control.Setting) ([]byte, error),
) (map[string][]byte, error) {
	settings, err := c.Plane.ListSettings(ctx, kind)
	values := map[string][]byte{}
	for i := 0; err == nil && i < len(settings); i++ {
		values[settings[i].Name()], err = encode(settings[i])
	}
	return values, err
}

// apiError makes an outage of the control plane an error that callers retry.
func apiError(err error) error {
	if errors.Is(err, control.ErrUnavailable) {
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: time.Second}
	}
	return err
}
