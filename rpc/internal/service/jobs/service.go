// Package jobs implements JobService: it creates, changes, triggers and backfills jobs, and reads them and their history.
package jobs

import (
	"sync"

	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Service has a method for each call. It is safe for concurrent use.
type Service struct {
	Level      *propose.LevelGate
	Shards     propose.Client
	Admitter   backend.Admitter
	Clock      backend.Clock
	Eval       *timetable.Evaluator
	MaxPayload int
	// KeepsZeroDelay is whether a zero delay is proposed as it is, instead of as 1 ms.
	KeepsZeroDelay bool
	// HasKeyLimits reports, without blocking, whether a queue limits each fairness key.
	HasKeyLimits func(queue string) bool

	// merging has a channel for each job whose nested update is in progress, which is closed when that ends.
	merging sync.Map
}
