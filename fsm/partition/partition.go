// Package partition moves rows between shards. A Partition redistributes a backup's rows for a new cluster, Amend changes one shard in
// place, and a SplitCopy divides a shard. All work on rows alone, without a machine, on one goroutine. Rows are classified by keys.JobIn
// and rows.GaugeOf.
//
// The package is not stable: any release may change it.
package partition

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ErrCountersAhead means that a shard has issued fencing or incarnation numbers that are
// not below the current time in microseconds, so the clock must be behind.
var ErrCountersAhead = errors.New("the clock is behind the numbers that the cluster has issued")

// Partition turns the rows of a backup's shards, the sources, into quarantined shards of a
// new cluster, the targets. Any slot may move from any source to any target.
//
// A row that belongs to a job is copied to the target of the job's slot. The other rows
// belong to a shard as a whole, and are combined or derived again:
//
//   - Every target gets the newest version of each setting (settings.go).
//   - A bulk task continues in every target that has slots from its shard
//     (tasks.go).
//   - Audit records and lifetime counters go to one target, the source's heir, so that
//     sums over the cluster do not change.
//   - Gauges and usage are counted again, and every lease gets a timer of its own.
//   - Events, figures, permits, grants and token buckets are dropped, and so is the state of splits.
//
// It keeps only settings and bulk tasks in memory, and is not safe for concurrent use.
// After an error the targets must be discarded.
type Partition struct {
	nowMicros uint64
	// from and to hold the source and the target of each slot.
	from [keys.Slots]*source
	to   [keys.Slots]*target
	// sources and targets are by shard id.
	sources  map[uint32]*source
	targets  map[uint32]*target
	settings map[string]*settingRow
}

// Config describes the shards before and after a [Partition].
type Config struct {
	// From and To hold the source and the target shard of each slot.
	From, To []uint32
	// BackupMS holds the time at which each source's rows were read.
	BackupMS map[uint32]int64
	// NowMicros is the current Unix time in microseconds. It becomes the last fencing
	// number and incarnation of every target.
	NowMicros uint64
	// Open returns the rows of a target, which must be empty. It is called once for each.
	Open func(shard uint32) Rows
}

// Rows is where a Partition writes a target shard. Reads must see earlier writes,
// and are rare. Set must copy its arguments.
type Rows interface {
	rows.Reader
	Set(key, value []byte)
}

type source struct {
	id       uint32
	backupMS int64
	meta     *storagev1.Meta
	// heir is the target of the source's first slot.
	heir *target
	// pauses are the settings whose pause is in effect in this source, and tasks its tasks
	// that do not belong to one job.
	pauses []*settingRow
	tasks  []*storagev1.Task
}

type target struct {
	rows Rows
	// sources are those that it has slots from, in slot order.
	sources []*source
	// meta collects the gauges and the low-water mark until Finish completes it.
	meta *storagev1.Meta
	// renumbered counts the leases whose fencing number another source had used too.
	renumbered uint64
}

// New begins a partition. The caller passes every row of every source to Add, and
// then calls Finish.
func New(cfg Config) (*Partition, error) {
	if len(cfg.From) != keys.Slots || len(cfg.To) != keys.Slots {
		return nil, fmt.Errorf("the slot maps have %d and %d slots, but must have %d", len(cfg.From), len(cfg.To), keys.Slots)
	}
	p := &Partition{
		nowMicros: cfg.NowMicros, sources: map[uint32]*source{}, targets: map[uint32]*target{},
		settings: map[string]*settingRow{},
	}
	for slot, id := range cfg.From {
		t := p.targets[cfg.To[slot]]
		if t == nil {
			t = &target{rows: cfg.Open(cfg.To[slot]), meta: &storagev1.Meta{LowWaterMs: p.nowMS()}}
			p.targets[cfg.To[slot]] = t
		}
		s := p.sources[id]
		if s == nil {
			backupMS, ok := cfg.BackupMS[id]
			if !ok {
				return nil, fmt.Errorf("slot %d belongs to shard %d, which is missing", slot, id)
			}
			s = &source{id: id, backupMS: backupMS, meta: &storagev1.Meta{}, heir: t}
			p.sources[id] = s
		}
		if !slices.Contains(t.sources, s) {
			t.sources = append(t.sources, s)
		}
		p.from[slot], p.to[slot] = s, t
	}
	return p, nil
}

func (p *Partition) nowMS() int64 { return int64(p.nowMicros / 1000) }

// Add takes the next row of a source. Each source's rows must come in key order. It keeps
// neither key nor value.
func (p *Partition) Add(source uint32, key, value []byte) error {
	s := p.sources[source]
	if s == nil {
		return fmt.Errorf("shard %d has no slots", source)
	}
	if err := p.add(s, key, value); err != nil {
		return fmt.Errorf("shard %d: %w", source, err)
	}
	return nil
}

func (p *Partition) add(s *source, key, value []byte) error {
	if len(key) == 0 {
		return keys.Corrupt(key)
	}
	switch key[0] {
	case keys.KindMeta:
		return p.addMeta(s, key, value)
	case keys.KindSettings:
		return p.addSetting(s, key, value)
	case keys.KindTask:
		return p.addTask(s, key, value)
	case keys.KindLeased:
		return p.addLease(s, key, value)
	case keys.KindAudit:
		return s.heir.addAudit(key, value)
	}
	if isDroppedRow(key) {
		return nil
	}
	job, ok := keys.JobIn(key)
	if !ok {
		return keys.Corrupt(key)
	}
	t, err := p.targetOf(s, job)
	if err == nil {
		t.set(key, value)
	}
	return err
}

// isDroppedRow reports whether a row is not copied, because it is obsolete or is written
// again together with the row that it serves.
func isDroppedRow(key []byte) bool {
	const subkind = 1 + 8 // of timers and expiry rows, after their time
	switch {
	case key[0] == keys.KindEvent, key[0] == keys.KindPermit, keys.IsFigures(key):
		return true
	case len(key) <= subkind:
		return false
	case key[0] == keys.KindTimer:
		return keys.TimerKind(key[subkind]) == keys.TimerLeaseEnd || keys.TimerKind(key[subkind]) == keys.TimerPauseEnd
	case key[0] == keys.KindExpiry:
		return key[subkind] == keys.ExpireTask || key[subkind] == keys.ExpireAudit || key[subkind] == keys.ExpireBucket
	}
	return false
}

// targetOf returns a job's target. It refuses a job that is not in its slot's source,
// because its rows could overwrite those of another job with the same id.
func (p *Partition) targetOf(s *source, job keys.JobRef) (*target, error) {
	slot := keys.Slot(job.Tenant, job.JobID)
	if p.from[slot] != s {
		return nil, fmt.Errorf("it has a row of job %q of tenant %q, which belongs to shard %d", job.JobID, job.Tenant, p.from[slot].id)
	}
	return p.to[slot], nil
}

// set writes a new row and accounts for it in the meta row.
func (t *target) set(key, value []byte) {
	t.rows.Set(key, value)
	if n := rows.GaugeOf(t.meta, key, value); n != nil {
		*n++
	}
	if key[0] == keys.KindTimer {
		k := keys.ReadPart(key[1 : 1+8])
		t.meta.LowWaterMs = min(t.meta.LowWaterMs, k.Time())
	}
}

// existing returns the row that another source has written at key, if there is one.
func (t *target) existing(key []byte) (value []byte, ok bool) {
	if len(t.sources) == 1 {
		return nil, false
	}
	return t.rows.Get(key)
}

// addLease copies a leased execution. It keeps its fencing number, by which an operator can
// look up what the worker did, unless a lease from another source has the same one. It then
// gets a number that counts down from the current time, and that no worker has ever seen.
func (p *Partition) addLease(s *source, key, value []byte) error {
	e := &storagev1.Execution{}
	if e.UnmarshalVT(value) != nil {
		return keys.Corrupt(key)
	}
	t, err := p.targetOf(s, keys.JobRef{Tenant: e.Tenant, JobID: e.JobId})
	if err != nil {
		return err
	}
	if _, taken := t.existing(key); taken {
		if err := t.renumber(e, p.nowMicros-t.renumbered); err != nil {
			return err
		}
		key, value = keys.Leased(e.Fencing), rows.MustEncode(e.MarshalVT())
	}
	t.set(key, value)
	end := min(e.DeadlineMs, cmp.Or(e.AttemptDeadlineMs, e.DeadlineMs))
	t.set(keys.LeaseTimer(end, e.Fencing), rows.EncodeU64(e.Fencing))
	return nil
}

// renumber changes a lease's fencing number, also in a strict job that waits for the lease.
// Jobs and phase rows sort before leases, so that job has been written.
func (t *target) renumber(e *storagev1.Execution, fencing uint64) error {
	old := rows.PredecessorEntry(e.Fencing)
	e.Fencing = fencing
	t.renumbered++
	key, j := keys.Job(e.Tenant, e.JobId), &storagev1.Job{}
	if value, ok := t.rows.Get(key); ok && j.UnmarshalVT(value) != nil {
		return keys.Corrupt(key)
	}
	if j.PhaseMs != 0 {
		key, j = keys.Phase(j.PhaseMs, key), &storagev1.Job{}
		if value, ok := t.rows.Get(key); ok && j.UnmarshalVT(value) != nil {
			return keys.Corrupt(key)
		}
	}
	if i := slices.Index(j.LiveMs, old); i >= 0 {
		j.LiveMs[i] = rows.PredecessorEntry(fencing)
		t.rows.Set(key, rows.MustEncode(j.MarshalVT()))
	}
	return nil
}

// addAudit copies an audit record, or merges it into its copy from another source.
func (t *target) addAudit(key, value []byte) error {
	rec, first := &storagev1.AuditRecord{}, &storagev1.AuditRecord{}
	stored, exists := t.existing(key)
	if rec.UnmarshalVT(value) != nil || first.UnmarshalVT(stored) != nil {
		return keys.Corrupt(key)
	}
	if exists {
		rows.MergeAudit(first, rec)
		t.rows.Set(key, rows.MustEncode(first.MarshalVT()))
		return nil
	}
	t.set(key, value)
	t.set(keys.Expiry(rec.ExpiresMs, keys.ExpireAudit, key[1:]), []byte{})
	return nil
}

func (p *Partition) addMeta(s *source, key, value []byte) error {
	if s.meta.UnmarshalVT(value) != nil {
		return keys.Corrupt(key)
	}
	if s.meta.Level > bound.MaxLevel {
		return rows.UnsupportedLevel{Shard: s.id, Level: s.meta.Level}
	}
	s.backupMS = lastRunMS(s.meta, s.backupMS)
	return requireBelow(s.meta, p.nowMicros)
}

// Finish writes the rows that depend on all sources. It returns the meta row of each
// target, in the order of their ids.
func (p *Partition) Finish() ([]*storagev1.Meta, error) {
	var metas []*storagev1.Meta
	settings := p.sortedSettings()
	for _, id := range slices.Sorted(maps.Keys(p.targets)) {
		t := p.targets[id]
		if err := p.combineMeta(t); err != nil {
			return nil, err
		}
		t.writeSettings(settings)
		p.writeTasks(t, settings)
		t.writeUsage(settings)
		t.rows.Set(keys.Meta(), rows.MustEncode(t.meta.MarshalVT()))
		metas = append(metas, t.meta)
	}
	return metas, nil
}

// combineMeta completes a target's meta row. Its term stays 0, so that the first leader of
// the new raft group is accepted.
func (p *Partition) combineMeta(t *target) error {
	m, first := t.meta, t.sources[0]
	m.ZoneVersion, m.RecurringIndexed = first.meta.ZoneVersion, true
	markRestored(m, first.backupMS, p.nowMicros)
	for _, s := range t.sources {
		if err := requireBelow(s.meta, p.nowMicros-t.renumbered); err != nil {
			return fmt.Errorf("shard %d: %w", s.id, err)
		}
		m.ClockMs = max(m.ClockMs, s.meta.ClockMs)
		m.ZoneVersion = min(m.ZoneVersion, s.meta.ZoneVersion)
		m.RecurringIndexed = m.RecurringIndexed && s.meta.RecurringIndexed
		m.PurgedToMs, m.ExpiredToMs = max(m.PurgedToMs, series.PurgedToMS(s.meta, nil)), max(m.ExpiredToMs, s.meta.ExpiredToMs)
		m.Quarantine.BackupMs = min(m.Quarantine.BackupMs, s.backupMS)
		if s.heir == t {
			addLifetimeCounters(m, s.meta)
		}
	}
	m.SettingsFloor, m.SettingsForgottenMs = p.settingsFloor()
	m.EventTrimmedMs = m.ClockMs
	return nil
}

func addLifetimeCounters(sum, m *storagev1.Meta) {
	sum.AcceptedTotal += m.AcceptedTotal
	sum.FiredTotal += m.FiredTotal
	sum.SucceededTotal += m.SucceededTotal
	sum.FailedTotal += m.FailedTotal
	sum.DeadTotal += m.DeadTotal
	sum.StaleTotal += m.StaleTotal
	sum.LostTotal += m.LostTotal
	sum.ConflictsTotal += m.ConflictsTotal
	sum.DuplicatesTotal += m.DuplicatesTotal
	sum.RetriedTotal += m.RetriedTotal
	sum.SkippedTotal += m.SkippedTotal
	sum.LateTotal += m.LateTotal
	sum.AutoPausedTotal += m.AutoPausedTotal
	sum.PoisonedTotal += m.PoisonedTotal
	sum.TimedOutTotal += m.TimedOutTotal
	sum.RestoredDeadTotal += m.RestoredDeadTotal
	sum.RestoredSkippedTotal += m.RestoredSkippedTotal
	sum.JournalEntriesTotal += m.JournalEntriesTotal
	sum.SignalsTotal += m.SignalsTotal
	sum.StepFailuresTotal += m.StepFailuresTotal
	for i, n := range m.SkippedBy {
		if i == len(sum.SkippedBy) {
			sum.SkippedBy = append(sum.SkippedBy, 0)
		}
		sum.SkippedBy[i] += n
	}
}
