package expand

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// zonesRows limits the rows that one step reads, and zonesPage the jobs that it queues.
	zonesRows = 4096
	zonesPage = 500
	// zonesTries is how many times a page is expanded before the scan gives up on jobs that remain outdated.
	zonesTries = 3
	// zonesPause is the pause after each page, in milliseconds, so that scanning a large shard does not starve other work.
	zonesPause = 250
	// zonesEvery is how often the shard's time zone data version is checked, and zonesRetry is the delay after a failed
	// scan. Both are milliseconds.
	zonesEvery = 10_000
	zonesRetry = 60_000
)

// Zones upgrades a shard's horizons when the evaluator has newer time zone data than the shard. It scans the jobs page by
// page and queues those with outdated horizons for expansion. It is not safe for concurrent use.
//
// A SetZoneVersion command records the start and the end of a scan. The state machine rejects the end if an outdated
// horizon was written in the meantime, for example by creating a job through an older node. In that case, and when jobs
// cannot be expanded, the scan starts again later.
type Zones struct {
	version string
	// from is the shard's version when the scan began.
	from  string
	phase phase
	// page holds the jobs that are being expanded, and tries counts the retries for them. cursor is the key at which the
	// next page begins, or nil after the last page.
	page   []keys.JobRef
	tries  int
	cursor []byte
	nextAt int64
}

type phase uint8

const (
	// In checking, no scan is running and the shard's version is checked periodically.
	checking phase = iota
	// In beginning and ending, the command that records the start or the end of the scan is in flight.
	beginning
	ending
	// In scanning, the jobs are being read and expanded.
	scanning
)

// NewZones returns a Zones for one term of leadership of a shard.
func NewZones(e *Evaluator) *Zones { return &Zones{version: e.ZoneVersion} }

// Step does a bounded amount of work; at is the time on the queue's clock. If it returns a command, the caller must
// propose it and report the outcome to Told. Otherwise againAt is when to call Step again, or 0 to wait until the queue
// changes.
func (z *Zones) Step(r rows.Reader, q *Queue, at int64) (cmd *storagev1.Command, againAt int64) {
	switch {
	case z.nextAt > at:
		return nil, z.nextAt
	case z.phase == checking:
		if z.from = rows.ReadMeta(r).ZoneVersion; z.from >= z.version {
			return nil, z.checkAt(at + zonesEvery)
		}
		z.phase = beginning
		return z.command(false), 0
	case z.phase != scanning || slices.ContainsFunc(z.page, q.Waits):
		return nil, 0
	}
	if z.page = z.older(r); len(z.page) > 0 {
		if z.tries++; z.tries == zonesTries {
			return nil, z.checkAt(at + zonesRetry)
		}
		q.Add(at, z.page...)
		return nil, 0
	}
	if z.cursor == nil {
		z.phase = ending
		return z.command(true), 0
	}
	z.page, z.cursor = query.OlderHorizons(r, z.version, z.cursor, zonesPage, zonesRows)
	z.tries, z.nextAt = 0, at+zonesPause
	if z.cursor == nil {
		z.nextAt = at
	}
	q.Add(at, z.page...)
	return nil, z.nextAt
}

// older returns the jobs of the page whose horizons are still outdated.
func (z *Zones) older(r rows.Reader) []keys.JobRef {
	return slices.DeleteFunc(z.page, func(ref keys.JobRef) bool {
		return !series.IsOlder(rows.ReadJob(r, ref.Tenant, ref.JobID), z.version)
	})
}

func (z *Zones) command(done bool) *storagev1.Command {
	return &storagev1.Command{SetZoneVersion: &storagev1.SetZoneVersion{Version: z.version, Done: done}}
}

// Told records the outcome of the command that Step returned; ok means that it was applied and not rejected. Told reports
// whether this completed a scan.
func (z *Zones) Told(at int64, ok bool) (ended bool) {
	switch {
	case !ok:
		z.checkAt(at + zonesRetry)
	case z.phase == beginning:
		z.phase, z.page, z.cursor = scanning, nil, keys.FirstJob()
	case z.phase == ending:
		z.checkAt(at + zonesEvery)
		return true
	}
	return false
}

// checkAt returns to the checking phase and schedules the next check.
func (z *Zones) checkAt(at int64) int64 {
	z.phase, z.page, z.nextAt = checking, nil, at
	return at
}
