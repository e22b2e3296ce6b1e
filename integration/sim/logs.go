package sim

import (
	"strconv"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// logLines returns the first n lines of an attempt's log. Every fourth lease has one, and its reports repeat the earlier lines.
func logLines(fencing, n uint64) (lines []*storagev1.LogLine) {
	for number := uint64(1); number <= n && fencing%4 == 0; number++ {
		lines = append(lines, &storagev1.LogLine{Number: number, Text: strconv.FormatUint(fencing, 10)})
	}
	return lines
}

// logged checks that the lines of an accepted heartbeat are stored exactly once, and under their own lease.
func (in *entry) logged(h *storagev1.Heartbeat, item result.Item, rows rows.Reader) {
	if item.Refusal != nil || len(h.Logs) == 0 {
		return
	}
	id, _ := keys.ParseExecutionID(h.ExecutionId) // it was accepted
	stored := 0
	for _, log := range query.ReadLogIndex(rows, id).GetAttempts() {
		for _, line := range query.ReadLogLines(rows, id, log, 0) {
			if log.Fencing == h.Fencing && line.Text == h.Logs[0].Text && line.Number <= uint64(len(h.Logs)) {
				stored++
			}
		}
	}
	if stored != len(h.Logs) {
		in.c.fail("shard %d: %d of %d log lines of %s under token %d are stored", in.shard, stored, len(h.Logs), id, h.Fencing)
	}
}
