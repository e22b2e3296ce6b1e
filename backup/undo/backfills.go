package undo

import (
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// unfinishedBackfills returns those of a tenant in one shard, by job id.
func unfinishedBackfills(saved rows.Reader, tenant string) map[string][]*storagev1.Backfill {
	byJob := map[string][]*storagev1.Backfill{}
	for _, t := range rows.Tasks(saved) {
		if t.Backfill != nil && !t.Finished && t.Filter.GetTenant() == tenant {
			byJob[t.Filter.JobId] = append(byJob[t.Filter.JobId], t.Backfill)
		}
	}
	return byJob
}

// rangesLeft says how to finish backfills. Repeating the original request would not do: under the same id it may only report the ended
// task, and under another it repeats the occurrences that have run.
func rangesLeft(backfills []*storagev1.Backfill) (advice string) {
	format := func(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339Nano) }
	for _, b := range backfills {
		fromMS := b.HandedMs + 1
		if len(b.PendingMs) > 0 {
			fromMS = b.PendingMs[0]
		}
		advice += fmt.Sprintf("; %q needs a new id, and at the recovery point had --from %s --to %s left", b.Id, format(fromMS), format(b.ToMs))
	}
	return advice
}
