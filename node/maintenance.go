package node

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/node/internal/admission"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/maintenance"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
)

// maintenanceParts do the background work of a leader, and admission control.
type maintenanceParts struct {
	settings    *maintenance.Settings
	tasks       *maintenance.Tasks
	tenants     *maintenance.Tenants
	tombstones  *maintenance.Tombstones
	permits     *maintenance.Permits
	figures     *maintenance.Figures
	housekeeper *maintenance.Housekeeper
	levels      *maintenance.Levels
	admission   *admission.Controller
}

func (n *Node) newMaintenance(c *core, r routingParts) (maintenanceParts, error) {
	founding, err := hosted.LoadFounding(n.local.Engine)
	if err != nil {
		return maintenanceParts{}, err
	}
	failures := maintenance.NewFailures(n.logger)
	taskMetrics := observe.NewTaskMetrics()
	settings := maintenance.NewSettings(c.plane, n.local, r.gateway, failures, n.logger)
	tasks := maintenance.NewTasks(n.local, r.gateway, n.zones.Calendar(), c.clock.Notify, failures)
	tenants := &maintenance.Tenants{Settings: settings, Tasks: tasks, Viewer: r.gateway}
	m := maintenanceParts{
		settings:   settings,
		tasks:      tasks,
		tenants:    tenants,
		tombstones: &maintenance.Tombstones{Settings: settings, Viewer: r.gateway},
		permits:    maintenance.NewPermits(n.local, r.gateway, failures),
		figures:    &maintenance.Figures{Local: n.local, Failures: failures, Counted: taskMetrics.Record},
		housekeeper: &maintenance.Housekeeper{
			Local: n.local, Failures: failures, EventsMaxAge: cmp.Or(n.cfg.EventRetention, defaultEventRetention),
			EventsMaxBytes: uint64(cmp.Or(n.cfg.EventRetentionBytes, defaultEventRetentionBytes)),
		},
		levels: &maintenance.Levels{
			Local: n.local, Plane: c.plane, Proposer: r.gateway, After: n.cfg.RaiseLevelAfter, Founding: founding,
			Logger: n.logger, Failures: failures,
		},
		admission: admission.New(admission.Config{
			Node: n.cfg.Name, Local: n.local, Leaders: r.leaders, Gossip: r.gossip, Proposer: r.gateway, Tenants: tenants.Tenants,
			Clustered: n.cfg.clustered(), VirtualClock: n.cfg.virtual(), Logger: n.logger,
		}),
	}
	c.addMetrics(failures, taskMetrics)
	c.addLoop("settings", m.settings.Run)
	c.addLoop("permits", m.permits.Run)
	c.addLoop("tasks", m.tasks.Run)
	c.addLoop("tenant deletion", m.tenants.Run)
	c.addLoop("task figures", m.figures.Run)
	c.addLoop("housekeeping", m.housekeeper.Run)
	c.addLoop("deleted settings", m.tombstones.Run)
	c.addLoop("level", m.levels.Run)
	c.addLoop("tenant usage", m.admission.CountUsage)
	return m, nil
}
