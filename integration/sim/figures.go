package sim

import (
	"context"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/taskfigures"
)

// storeFigures proposes the next part of the shard's figures, if there is one.
func (l *leadership) storeFigures(propose func(*storagev1.Command)) {
	rows := l.n.rows(l.shard)
	batch := taskfigures.ReadBatch(rows)
	if batch == nil {
		return
	}
	put, _ := batch.Next(rows)
	if put != nil && rows.Err() == nil {
		// Other entries are applied while a real node counts.
		l.n.after(l.n.c.between(millisecond, 300*millisecond), func() { propose(&storagev1.Command{PutFigures: put}) })
	}
}

// isOutdatedFigures reports whether figures were refused because another command has moved the shard's position.
func isOutdatedFigures(cmd *storagev1.Command, r result.Result) bool {
	return cmd.PutFigures != nil && r.Refusal.Code == result.FailedPrecondition
}

// oneShard is a cluster that has only the given rows.
type oneShard struct {
	*shard.Map
	rows rows.Reader
}

func (s oneShard) View(_ context.Context, _ uint32, _ bool, fn func(rows.Reader) error) error {
	return fn(s.rows)
}

// checkFigures checks that a shard's figures have no failure twice, and have all of them unless they report a gap.
func (c *cluster) checkFigures(id uint32, r rows.Reader) {
	meta, all := rows.ReadMeta(r), func(_, _ string) bool { return true }
	q := &taskfigures.Query{
		Window: taskfigures.MaxWindow, NowMS: meta.ClockMs + time.Minute.Milliseconds(), MayRead: all, MayReadNames: all,
	}
	res, err := taskfigures.List(context.Background(), oneShard{shard.EvenMap(1, id), r}, q, 1<<30)
	var got uint64
	for _, task := range res.GetTasks() {
		got += task.Figures.Lost + task.Figures.TimedOut + task.Figures.Failed
	}
	// FailedTotal leaves out a failure that is reported after a cancellation, and so do the figures.
	want := meta.LostTotal + meta.TimedOutTotal + meta.FailedTotal
	if err != nil || got > want || got < want && len(res.Period.Gaps) == 0 {
		c.fail("figures: shard %d has counted %d failures, want %d (%v)", id, got, want, err)
	}
}
