// Package schedules implements ScheduleService: it previews schedules and lists the effects of time zone updates. It also implements
// ReconcileService.
package schedules

import (
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Service has a method for each call. It is safe for concurrent use.
type Service struct {
	Shards shard.Source
	Clock  backend.Clock
	Eval   *timetable.Evaluator
}
