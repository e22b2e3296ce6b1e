package workers

import (
	"context"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/api/attemptlog"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
)

// LogIntake decides which log lines of heartbeats and completions are proposed. It is safe for concurrent use.
type LogIntake struct {
	// StorageFull and Count are rpc.Options.StorageFull and CountLogLines.
	StorageFull func(shard uint32, tenant string) string
	Count       func(outcome string, lines int)
}

// logReader translates the lines of one call's items.
type logReader struct {
	LogIntake
	nowMS int64
}

func (s *Service) newLogReader() logReader {
	return logReader{LogIntake: s.Logs, nowMS: s.Clock.NowMS()}
}

// read returns the lines to store for a lease. It drops them with a warning rather than fail the report.
func (r *logReader) read(ctx context.Context, h holder, lines []*carillonv1.LogLine) []*storagev1.LogLine {
	if len(lines) == 0 {
		return nil
	}
	outcome, why := r.refusal(h, lines)
	if r.Count(outcome, len(lines)); why != "" {
		call.WarnOfState(ctx, "logs_dropped", "log lines were not stored: %s", why)
		return nil
	}
	var kept attemptlog.Buffer
	for _, line := range lines {
		kept.Add(r.clean(line))
	}
	var stored []*storagev1.LogLine
	for _, line := range kept.Lines() {
		stored = append(stored, &storagev1.LogLine{
			Number: line.Number, AtMs: line.Time.UnixMilli(), Level: uint32(line.Level), Stream: uint32(line.Stream), Text: line.Text,
		})
	}
	return stored
}

// refusal returns the label under which lines are counted and, unless they are accepted, the reason.
func (r *logReader) refusal(h holder, lines []*carillonv1.LogLine) (outcome, why string) {
	previous := uint64(0)
	for _, line := range lines {
		if line.GetNumber() <= previous {
			return "misnumbered", "their numbers must be at least 1, and increase"
		}
		previous = line.Number
	}
	if full := r.StorageFull(h.shard, h.id.Tenant); full != "" {
		return "storage_full", full
	}
	return "accepted", ""
}

// clean truncates a line's text, and replaces an invalid time with the current one.
func (r *logReader) clean(line *carillonv1.LogLine) attemptlog.Line {
	clean := attemptlog.Line{
		Number: line.Number, Time: time.UnixMilli(r.nowMS), Level: line.Level, Stream: line.Stream,
		Text: apierror.CutText(line.Text, attemptlog.MaxLineBytes),
	}
	if line.Time.IsValid() && line.Time.Seconds > 0 {
		clean.Time = line.Time.AsTime()
	}
	return clean
}

// chunkSize returns what a report of the given size counts towards its chunk, which holds only bound.MaxLogBatch with lines.
func chunkSize(size int, lines []*storagev1.LogLine) int {
	if len(lines) == 0 {
		return size
	}
	return max(size, propose.MaxChunkBytes/bound.MaxLogBatch)
}
