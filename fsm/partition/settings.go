package partition

import (
	"bytes"
	"maps"
	"math"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A backup reads the shards at different times, so their copies of a setting can differ.
// Every target gets the newest one, together with the tasks that a source would have run
// had it received that version.

// settingRow is one version of a queue's or tenant's settings, or of a pause rule.
type settingRow struct {
	key, value []byte
	pause      settings.Pause
	// over means that the pause has reached its end time.
	over bool
	// tenant is nil for a queue or a rule.
	tenant *storagev1.TenantSettings
	// copies counts the sources that have this version.
	copies int
	// deleted marks a tombstone, and supersedes means that a source has an older version.
	deleted, supersedes bool
	updatedMS           int64
}

func decodeSettingRow(key, value []byte) (*settingRow, error) {
	s, ok := settings.Decode(key, value)
	row := &settingRow{key: bytes.Clone(key), value: bytes.Clone(value), pause: s.Pause(), over: s.StoredPause().GetOver(), tenant: s.Tenant}
	if !ok || !bytes.Equal(key, keys.Settings(row.pause.Scope, row.pause.Name)) {
		return nil, keys.Corrupt(key)
	}
	row.deleted = s.Queue.GetDeleted() || s.Tenant.GetDeleted() || s.Rule.GetDeleted()
	row.updatedMS = max(s.Queue.GetUpdatedMs(), s.Tenant.GetUpdatedMs(), s.Rule.GetUpdatedMs())
	return row, nil
}

// AddSetting takes the control plane's version of a setting, which may be newer than that
// of every source. key is a [keys.Queue], [keys.Tenant] or [keys.PauseRule].
func (p *Partition) AddSetting(key, value []byte) error {
	row, err := decodeSettingRow(key, value)
	if err == nil {
		p.keepNewest(row)
	}
	return err
}

func (p *Partition) addSetting(s *source, key, value []byte) error {
	row, err := decodeSettingRow(key, value)
	if err != nil {
		return err
	}
	if row.pause.Holds {
		s.pauses = append(s.pauses, row)
	}
	row.copies = 1
	p.keepNewest(row)
	return nil
}

func (p *Partition) keepNewest(row *settingRow) {
	switch old := p.settings[string(row.key)]; {
	case old == nil:
		p.settings[string(row.key)] = row
	case row.pause.Version > old.pause.Version:
		row.supersedes = old.supersedes || old.copies > 0
		p.settings[string(row.key)] = row
	case row.pause.Version < old.pause.Version:
		old.supersedes = old.supersedes || row.copies > 0
	case row.over && !old.over:
		row.copies += old.copies
		p.settings[string(row.key)] = row
	default:
		old.copies += row.copies
	}
}

// settingsFloor combines what the sources remember of their removed tombstones.
func (p *Partition) settingsFloor() (version uint64, forgottenMS int64) {
	for _, s := range p.sources {
		version, forgottenMS = max(version, s.meta.SettingsFloor), max(forgottenMS, s.meta.SettingsForgottenMs)
	}
	return version, forgottenMS
}

// sortedSettings leaves out the tombstones that a source has already removed. That source may have accepted new jobs under a
// deleted tenant's name, which the tombstone would delete.
func (p *Partition) sortedSettings() (rows []*settingRow) {
	floor, forgottenMS := p.settingsFloor()
	for _, key := range slices.Sorted(maps.Keys(p.settings)) {
		row := p.settings[key]
		isOld := row.pause.Version <= floor && row.updatedMS <= forgottenMS
		if isForgotten := row.deleted && isOld && !row.supersedes && row.copies < len(p.sources); !isForgotten {
			rows = append(rows, row)
		}
	}
	return rows
}

func (t *target) writeSettings(settings []*settingRow) {
	for _, row := range settings {
		t.set(row.key, row.value)
		if timer := row.pause.TimerKey(); timer != nil {
			t.set(timer, []byte{})
		}
	}
}

// writeUsage counts the rows of the tenants that have a quota. Without any, it reads nothing.
func (t *target) writeUsage(newest []*settingRow) {
	metered := map[string]*storagev1.Usage{}
	for _, row := range newest {
		if settings.QuotaOf(row.tenant) != nil {
			metered[row.tenant.Name] = &storagev1.Usage{Era: row.tenant.Version, Counted: true}
		}
	}
	sums := rows.MeasureUsage(t.rows, metered, func() bool { return true })
	for _, tenant := range slices.Sorted(maps.Keys(metered)) {
		rows.AddUsage(metered[tenant], sums[tenant], 1)
		t.set(keys.Usage(tenant), rows.MustEncode(metered[tenant].MarshalVT()))
	}
}

// missedTasks returns the tasks that s has not run because its settings were not the newest:
// the release of what an ended pause stopped, and the removal of a deleted tenant's jobs.
func (p *Partition) missedTasks(s *source, settings []*settingRow, clockMS int64) (tasks []*storagev1.Task) {
	for _, old := range s.pauses {
		before, newest := &old.pause, p.settings[string(old.key)]
		isOtherRule := before.Scope == keys.ScopeRule && !bytes.Equal(old.value, newest.value)
		if newest.pause.Holds && !isOtherRule {
			continue
		}
		resume := newest.pause.Resume
		if resume == storagev1.CatchUp_CATCH_UP_UNSPECIFIED || newest.pause.Holds {
			resume = before.Resume
		}
		task := before.ReleaseTask(resume, clockMS)
		task.EndedOrder = math.MaxUint64 // it ended last
		tasks = append(tasks, task)
	}
	for _, row := range settings {
		if row.tenant.GetDeleting() || row.tenant.GetDeleted() && row.copies < len(p.sources) {
			tasks = append(tasks, &storagev1.Task{
				Id: "restore~delete-tenant~" + row.tenant.Name, Kind: storagev1.TaskKind_TASK_KIND_DELETE_TENANT,
				Filter: &storagev1.Filter{Tenant: row.tenant.Name}, CreatedMs: clockMS, UpdatedMs: clockMS,
			})
		}
	}
	return tasks
}
