package audit

import (
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// In each window of denialWindowMS, the first maxDenialGroups groups of denials get a record each, and all others share one.
	denialWindowMS  = 60_000
	maxDenialGroups = 10
	// denialFlushEvery is how often the counts of those records are updated.
	denialFlushEvery = time.Second
	// maxUnflushedDenials limits the records that accumulate while nothing can be written. The current window is then extended.
	maxUnflushedDenials = 1000
	// maxDenialTextBytes limits the target and the detail of a denial, because anyone can cause one.
	maxDenialTextBytes = 256
)

// otherDenials is the action of the record that counts the denials beyond maxDenialGroups.
var otherDenials = access.Action{
	Caller: access.Caller{Identity: "*"}, Category: access.CategoryDenial, Name: "*",
	Detail: "denials of further callers and calls in this minute",
}

// denialGroup identifies the denials that share a record. The record has the target, detail and request id of the first of them.
type denialGroup struct {
	caller          access.Caller
	action, outcome string
}

// denials aggregates denied calls into a bounded number of records. It is safe for concurrent use.
type denials struct {
	// changed is notified when takeChanged has something to return.
	changed loop.Signal

	mu          sync.Mutex
	windowEndMS int64
	groups      map[denialGroup]*storagev1.AuditRecord
	unflushed   map[*storagev1.AuditRecord]struct{}
}

func newDenials() *denials {
	return &denials{changed: loop.NewSignal(), unflushed: map[*storagev1.AuditRecord]struct{}{}}
}

// add counts one denial. It calls newRecord if the denial starts a group.
func (d *denials) add(nowMS int64, a access.Action, outcome string, newRecord func(access.Action) *storagev1.AuditRecord) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.groups == nil || nowMS >= d.windowEndMS && len(d.unflushed) < maxUnflushedDenials {
		d.windowEndMS, d.groups = nowMS+denialWindowMS, map[denialGroup]*storagev1.AuditRecord{}
	}
	group := denialGroup{a.Caller, a.Name, outcome}
	if d.groups[group] == nil && len(d.groups) >= maxDenialGroups {
		group, a, outcome = denialGroup{}, otherDenials, "*"
	}
	rec := d.groups[group]
	if rec == nil {
		a.Target, a.Detail = truncate(a.Target, maxDenialTextBytes), truncate(a.Detail, maxDenialTextBytes)
		rec = withOutcome(newRecord(a), outcome)
		d.groups[group] = rec
	} else {
		rec.Count++
	}
	d.unflushed[rec] = struct{}{}
	d.changed.Notify()
}

// takeChanged returns copies of the records that have changed since the last call.
func (d *denials) takeChanged() (records []*storagev1.AuditRecord) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for rec := range d.unflushed {
		records = append(records, proto.CloneOf(rec))
	}
	clear(d.unflushed)
	return records
}
