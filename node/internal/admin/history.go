package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/proto/codec"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	wrongAlarm      = "verify"
	incompleteAlarm = "verify-incomplete"
	overdueAlarm    = "verify-overdue"

	// historyRefresh is how often the records are read from the control plane.
	historyRefresh = 5 * time.Second
	// saveTimeout is how long a verification waits for its outcome to be stored. Run stores it later if that fails.
	saveTimeout = 2 * time.Second
	// maxUnsaved limits the outcomes that are kept per shard while the control plane is unavailable.
	maxUnsaved = 8
	// maxRecordedText limits each text in a record, in bytes.
	maxRecordedText = 1000
)

var (
	lastVerifiedMetric = prometheus.NewDesc("carillon_verify_last_complete_timestamp_seconds",
		"When every replica of the shard was last verified. Absent until that has happened.", []string{"shard"}, nil)
	verifyDurationMetric = prometheus.NewDesc("carillon_verify_last_duration_seconds",
		"How long the shard's last complete verification took.", []string{"shard"}, nil)
)

// HistoryConfig configures a History.
type HistoryConfig struct {
	Records control.RecordPlane
	// Every is the shortest interval between two periodic verifications of a shard. 0 turns them off.
	Every time.Duration
	// Replicas returns the shards that have a replica on this node, and those of them that it leads.
	Replicas func() (hosted, led []uint32)
	// Map tells which shards have been split. Their records no longer count.
	Map    *shard.LiveMap
	Alarms *alarm.Board
	Logger *slog.Logger
}

// History keeps the last verifications of every shard in the control plane, so that they survive restarts and changes of leader. From
// them it derives the alarms, the metrics and the schedule of the periodic verification. It uses the machine's clock, also on a node
// with a virtual one. It is a prometheus.Collector, and safe for concurrent use.
type History struct {
	cfg     HistoryConfig
	started time.Time
	// syncing is a semaphore that is held while the control plane is accessed, so that an old read cannot replace a newer write.
	syncing chan struct{}

	mu sync.Mutex
	// stored are the control plane's records as last seen, and unsaved the outcomes that it still lacks, oldest first.
	stored  records
	unsaved map[uint32][]*outcome
}

// records holds a record for each shard that has one.
type records map[uint32]*clusterv1.VerificationRecord

// outcome is what one verification adds to a record.
type outcome struct {
	ended time.Time
	took  time.Duration
	rows  uint64
	// problem is the first damage found, and incomplete the reason why not everything was checked.
	problem, incomplete string
}

// NewHistory returns a History that knows no verifications until Run has read them.
func NewHistory(cfg HistoryConfig) *History {
	return &History{cfg: cfg, started: time.Now(), syncing: make(chan struct{}, 1), stored: records{}, unsaved: map[uint32][]*outcome{}}
}

// outcomeOf summarizes a verification that has just ended.
func outcomeOf(report *backend.ShardVerification, took time.Duration) *outcome {
	o, missing := &outcome{ended: time.Now(), took: took}, 0
	for _, r := range report.Replicas {
		if o.rows = max(o.rows, r.Rows); !r.Done {
			missing++
		}
	}
	// The problems begin with one for each missing replica.
	if report.Result == backend.VerifyIncomplete || missing > 0 {
		o.incomplete = recordedText(report.Problems[0])
	}
	if report.Result == backend.VerifyWrong {
		o.problem = recordedText(report.Problems[missing])
	}
	return o
}

func recordedText(s string) string {
	return strings.ToValidUTF8(s[:min(len(s), maxRecordedText)], "\uFFFD")
}

// apply adds the outcome to a record, unless that has a later one. A time in the future came from a wrong clock and does not count.
func (o *outcome) apply(r *clusterv1.VerificationRecord) {
	endedMS := o.ended.UnixMilli()
	if lastMS := max(r.CompletedMs, r.IncompleteMs); endedMS < lastMS && lastMS <= time.Now().UnixMilli() {
		return
	}
	if o.problem != "" || o.incomplete == "" {
		r.Problem = o.problem
	}
	if r.IncompleteReason = o.incomplete; o.incomplete != "" {
		r.IncompleteMs, r.IncompleteDurationMs, r.Rows = endedMS, o.took.Milliseconds(), max(r.Rows, o.rows)
		return
	}
	r.IncompleteMs, r.IncompleteDurationMs = 0, 0
	r.CompletedMs, r.DurationMs, r.Rows = endedMS, o.took.Milliseconds(), o.rows
}

// note records a verification, and updates this node's alarms at once.
func (h *History) note(ctx context.Context, shard uint32, o *outcome) {
	h.mu.Lock()
	pending := h.unsaved[shard]
	h.unsaved[shard] = append(pending[max(0, len(pending)+1-maxUnsaved):], o)
	h.mu.Unlock()
	h.updateAlarms()
	ctx, cancel := context.WithTimeout(ctx, saveTimeout)
	defer cancel()
	if err := h.exclusively(ctx, func() error { return h.save(ctx, shard) }); err != nil {
		h.cfg.Logger.Warn("could not store the result of a verification; will retry", "shard", shard, "error", err)
	}
}

func (h *History) exclusively(ctx context.Context, do func() error) error {
	select {
	case h.syncing <- struct{}{}:
		defer func() { <-h.syncing }()
		return do()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// save adds a shard's unsaved outcomes to its record, which it creates if necessary.
func (h *History) save(ctx context.Context, shard uint32) error {
	h.mu.Lock()
	outcomes := slices.Clone(h.unsaved[shard])
	h.mu.Unlock()
	for {
		stored, err := h.cfg.Records.GetRecord(ctx, control.VerificationRecords+fmt.Sprint(shard))
		if err != nil {
			return err
		}
		r := &clusterv1.VerificationRecord{}
		if stored.Revision == 0 || codec.Unmarshal(stored.Value, r) != nil {
			r = &clusterv1.VerificationRecord{CreatedMs: time.Now().UnixMilli()}
		}
		for _, o := range outcomes {
			o.apply(r)
		}
		if stored.Value, err = codec.Append(nil, r); err != nil {
			return err
		}
		switch _, err = h.cfg.Records.PutRecord(ctx, stored); {
		case err == nil:
			h.saved(shard, r, outcomes)
			return nil
		case !errors.Is(err, control.ErrRecordChanged) || ctx.Err() != nil:
			return err
		}
	}
}

func (h *History) saved(shard uint32, r *clusterv1.VerificationRecord, outcomes []*outcome) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stored[shard] = r
	h.unsaved[shard] = slices.DeleteFunc(h.unsaved[shard], func(o *outcome) bool { return slices.Contains(outcomes, o) })
}

// Run keeps the records and the alarms up to date until ctx ends.
func (h *History) Run(ctx context.Context) error {
	for {
		if err := h.exclusively(ctx, func() error { return h.refresh(ctx) }); err != nil {
			h.cfg.Logger.Debug("could not update the verification records; will retry", "error", err)
		}
		if h.updateAlarms(); !loop.NextTick(ctx, historyRefresh) {
			return nil
		}
	}
}

// refresh reads all records and stores the unsaved outcomes. It gives each shard that this node leads a record, so that restarts
// cannot postpone its first verification for ever. A record that cannot be decoded is replaced.
func (h *History) refresh(ctx context.Context) error {
	list, err := h.cfg.Records.ListRecords(ctx, control.VerificationRecords)
	if err != nil {
		return err
	}
	stored := records{}
	for _, one := range list {
		shard, err := strconv.ParseUint(strings.TrimPrefix(one.Key, control.VerificationRecords), 10, 32)
		if r := (&clusterv1.VerificationRecord{}); err == nil && codec.Unmarshal(one.Value, r) == nil {
			stored[uint32(shard)] = r
		}
	}
	_, led := h.cfg.Replicas()
	toSave := slices.DeleteFunc(slices.Clone(led), func(shard uint32) bool { return h.cfg.Every == 0 || stored[shard] != nil })
	h.mu.Lock()
	h.stored = stored
	for shard, outcomes := range h.unsaved {
		if len(outcomes) > 0 {
			toSave = append(toSave, shard)
		}
	}
	h.mu.Unlock()
	for _, shard := range toSave {
		if err := h.save(ctx, shard); err != nil {
			return err
		}
	}
	return nil
}

// current returns the records, including the unsaved outcomes. The caller must not modify the messages.
func (h *History) current() records {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.currentLocked()
}

func (h *History) currentLocked() records {
	all := maps.Clone(h.stored)
	for shard, outcomes := range h.unsaved {
		for _, o := range outcomes {
			r := &clusterv1.VerificationRecord{}
			proto.Merge(r, all[shard])
			o.apply(r)
			all[shard] = r
		}
	}
	m := h.cfg.Map.Current()
	maps.DeleteFunc(all, func(id uint32, _ *clusterv1.VerificationRecord) bool { return m.IsRetired(id) })
	return all
}

// updateAlarms raises an alarm on every node for a failed or incomplete verification, and on a shard's leader for an overdue one.
func (h *History) updateAlarms() {
	hosted, led := h.cfg.Replicas()
	h.mu.Lock() // held throughout, so that an older state cannot be published after a newer one
	defer h.mu.Unlock()
	all := h.currentLocked()
	all.setAlarm(h.cfg.Alarms, wrongAlarm, "verification failed in %d of the shards; shard %d: %s", (*clusterv1.VerificationRecord).GetProblem)
	all.setAlarm(h.cfg.Alarms, incompleteAlarm, "the last verification was incomplete in %d of the shards; shard %d: %s",
		(*clusterv1.VerificationRecord).GetIncompleteReason)
	s := h.scheduleOf(all, hosted, led)
	var overdue []string
	for _, shard := range led {
		if s.isOverdue(shard) {
			overdue = append(overdue, fmt.Sprint(shard))
		}
	}
	h.cfg.Alarms.Set(overdueAlarm, len(overdue) > 0,
		fmt.Sprintf("shards have not been verified completely for more than %v: %s", s.overdueAfter().Round(time.Minute), alarm.Join(overdue)))
}

// setAlarm raises an alarm if any record has a text. format takes their number, and the first one's shard and text.
func (all records) setAlarm(board *alarm.Board, name, format string, text func(*clusterv1.VerificationRecord) string) {
	shards := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(shard uint32) bool { return text(all[shard]) == "" })
	if len(shards) == 0 {
		board.Set(name, false, "")
		return
	}
	board.Set(name, true, fmt.Sprintf(format, len(shards), shards[0], text(all[shards[0]])))
}

// LastVerified returns when the last complete verification of each shard ended, in milliseconds since 1970 UTC.
func (h *History) LastVerified() map[uint32]int64 {
	times := map[uint32]int64{}
	for shard, r := range h.current() {
		times[shard] = r.CompletedMs
	}
	return times
}

// Describe implements prometheus.Collector.
func (h *History) Describe(ch chan<- *prometheus.Desc) {
	ch <- lastVerifiedMetric
	ch <- verifyDurationMetric
}

// Collect implements prometheus.Collector.
func (h *History) Collect(ch chan<- prometheus.Metric) {
	for shard, r := range h.current() {
		if r.CompletedMs != 0 {
			ch <- prometheus.MustNewConstMetric(lastVerifiedMetric, prometheus.GaugeValue, float64(r.CompletedMs)/1000, fmt.Sprint(shard))
			ch <- prometheus.MustNewConstMetric(verifyDurationMetric, prometheus.GaugeValue, float64(r.DurationMs)/1000, fmt.Sprint(shard))
		}
	}
}
