package observe

import (
	"fmt"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	"github.com/carillon-scheduler/carillon/shard/taskfigures"
)

func oneRun(tenant, name string, kind taskname.Kind) []*taskfigures.Cell {
	cell := &taskfigures.Cell{JobID: "job"}
	cell.Tenant, cell.Queue, cell.Name, cell.Kind, cell.Succeeded = tenant, "q", name, kind, 1
	return []*taskfigures.Cell{cell}
}

func TestTaskSeriesAreLimitedPerTenantAndIdleOnesMakeRoom(t *testing.T) {
	m, now := NewTaskMetrics(), time.Unix(0, 0)
	m.now = func() time.Time { return now }
	for _, tenant := range []string{"a", "b", "c"} {
		for i := range maxTenantTaskSeries + 1 {
			m.Record(oneRun(tenant, fmt.Sprint(i), taskname.KindHandler))
		}
	}
	if len(m.series) != maxTaskSeries || m.perTenant["b"] != maxTenantTaskSeries || m.others.Succeeded != maxTenantTaskSeries+3 {
		t.Errorf("%d series, by tenant %v, and %d other runs", len(m.series), m.perTenant, m.others.Succeeded)
	}
	now = now.Add(idleSeriesAge)
	m.Record(oneRun("c", "new", taskname.KindHandler))
	if len(m.series) != 1 {
		t.Errorf("an hour later there are %d series", len(m.series))
	}
}

func TestACommandIsNotALabel(t *testing.T) {
	m := NewTaskMetrics()
	m.Record(oneRun("a", "backup --password secret", taskname.KindCommand))
	if m.series[taskLabels{"a", "q", "job"}] == nil {
		t.Errorf("the series are %v", m.series)
	}
}
