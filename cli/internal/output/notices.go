package output

import (
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/client"
)

// Notices prints what accompanies a command's result on standard error: notes, warnings, logs and progress.
type Notices struct{ Err io.Writer }

// NoticesOf returns the Notices of a command that has no Printer.
func NoticesOf(c *cli.Context) Notices { return Notices{c.App.ErrWriter} }

// Notef prints one escaped line.
func (n Notices) Notef(format string, args ...any) error { return Linef(n.Err, format, args...) }

// NotePending lists the shards that have not applied a change yet, if there are any.
func (n Notices) NotePending(shards []uint32) error {
	if len(shards) == 0 {
		return nil
	}
	return n.Notef("Shards %v have not applied the change yet; they will do so automatically.", shards)
}

// maxWarningsPerCode is how many different warnings with the same code a command prints.
const maxWarningsPerCode = 10

// Warnf prints a warning on standard error.
func (n Notices) Warnf(format string, args ...any) {
	_ = n.Notef("Warning: %s", fmt.Sprintf(format, args...)) // a lost warning must not fail a call that succeeded
}

// WarningHandler returns a handler that prints each of the server's warnings once. It is safe for concurrent use.
func (n Notices) WarningHandler() func(client.Warning) {
	var mu sync.Mutex
	printed, perCode := map[client.Warning]bool{}, map[string]int{}
	return func(w client.Warning) {
		mu.Lock()
		defer mu.Unlock()
		if printed[w] {
			return
		}
		switch perCode[w.Code]++; {
		case perCode[w.Code] <= maxWarningsPerCode:
			printed[w] = true
			n.Warnf("%s", w.Message)
		case perCode[w.Code] == maxWarningsPerCode+1:
			n.Warnf("further warnings of the kind %s are not shown", w.Code)
		}
	}
}

// Logger returns a logger that prints the records from level up as text.
func (n Notices) Logger(level slog.Level) *slog.Logger {
	return slog.New(slog.NewTextHandler(n.Err, &slog.HandlerOptions{Level: level}))
}

// Bar returns a progress bar, which is drawn only if standard error is a terminal.
func (n Notices) Bar(size int64, doing string, more ...progressbar.Option) Progress {
	if !input.IsTerminal(n.Err) {
		return Progress{}
	}
	return Progress{progressbar.NewOptions64(size, append(more, progressbar.OptionSetWriter(n.Err),
		progressbar.OptionThrottle(100*time.Millisecond), progressbar.OptionClearOnFinish(), progressbar.OptionSetDescription(doing))...)}
}

// Progress is a progress bar. The zero value draws nothing. It ignores failures to draw, which must not stop the work.
type Progress struct{ bar *progressbar.ProgressBar }

// Write advances the bar by the length of p.
func (b Progress) Write(p []byte) (int, error) {
	b.Advance(int64(len(p)))
	return len(p), nil
}

// Advance moves the bar by n.
func (b Progress) Advance(n int64) {
	if b.bar != nil {
		_ = b.bar.Add64(n)
	}
}

// Describef replaces the text beside the bar.
func (b Progress) Describef(format string, args ...any) {
	if b.bar != nil {
		b.bar.Describe(fmt.Sprintf(format, args...))
	}
}

// Clear erases the bar until it next changes.
func (b Progress) Clear() {
	if b.bar != nil {
		_ = b.bar.Clear()
	}
}

// Finish completes the bar, which erases it.
func (b Progress) Finish() {
	if b.bar != nil {
		_ = b.bar.Finish()
	}
}
