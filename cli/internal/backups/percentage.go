package backups

import (
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// progressLineEvery is how often progress is printed where no bar can be drawn, as in the log of a container.
const progressLineEvery = 10 * time.Second

// percentage shows the progress of long work.
type percentage struct {
	print    output.Notices
	doing    string
	bar      output.Progress
	shown    int64
	lastLine time.Time
}

func newPercentage(print output.Notices, doing string) *percentage {
	return &percentage{print: print, doing: doing, bar: print.Bar(100, doing), lastLine: time.Now()}
}

func (p *percentage) set(done, total uint64) {
	percent := int64(100 * done / max(total, 1))
	if percent == p.shown {
		return
	}
	p.bar.Advance(percent - p.shown)
	if p.shown = percent; time.Since(p.lastLine) >= progressLineEvery && !input.IsTerminal(p.print.Err) {
		p.lastLine = time.Now()
		_ = p.print.Notef("%s: %d%%", p.doing, percent) // a lost line must not stop the work
	}
}
