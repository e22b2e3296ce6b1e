package cmd

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

// retryNotice is a slog.Handler for the client's log. It prints the first retry and its cause, so that the user knows why the
// command is slow.
type retryNotice struct {
	w       io.Writer
	timeout time.Duration
	once    sync.Once
}

// Enabled accepts all levels, because the client logs little.
func (p *retryNotice) Enabled(context.Context, slog.Level) bool { return true }

// Handle prints the first retry that has to wait, and ignores all other records. Moving on to the next address is not a problem.
func (p *retryNotice) Handle(_ context.Context, r slog.Record) (err error) {
	if r.Message != "retrying call" {
		return nil
	}
	why, waits := "", false
	r.Attrs(func(a slog.Attr) bool {
		switch a.Key {
		case "error":
			why = ": " + a.Value.String()
		case "delay":
			waits = a.Value.Duration() > 0
		}
		return true
	})
	if waits {
		p.once.Do(func() { err = output.Linef(p.w, "Retrying for up to %s%s", cell.Rounded(p.timeout), why) })
	}
	return err
}

// WithAttrs and WithGroup do nothing, because the client does not use them.
func (p *retryNotice) WithAttrs([]slog.Attr) slog.Handler { return p }
func (p *retryNotice) WithGroup(string) slog.Handler      { return p }
