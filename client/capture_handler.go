package client

import (
	"context"
	"io"
	"log/slog"
	"strings"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// handler copies records to a capturedLog and passes them on.
type handler struct {
	next  slog.Handler
	logOf func(context.Context) *capturedLog
	// formatter returns a text handler with the attributes and groups that were added to this one.
	formatter func(io.Writer) slog.Handler
}

// newCaptureHandler returns a handler that passes records to next, and copies them to the log that logOf returns for their context, unless
// that is nil. Records below slog.LevelInfo are copied only if next wants them too.
func newCaptureHandler(next slog.Handler, logOf func(context.Context) *capturedLog) slog.Handler {
	return &handler{next, logOf, func(w io.Writer) slog.Handler { return slog.NewTextHandler(w, nil) }}
}

// capturedKey marks the context of a record that has been copied, because next may contain another handler of this type.
type capturedKey struct{}

func (h *handler) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo && h.logOf(ctx) != nil || h.next.Enabled(ctx, level)
}

func (h *handler) Handle(ctx context.Context, r slog.Record) error {
	if log := h.logOf(ctx); log != nil && ctx.Value(capturedKey{}) == nil {
		log.add(lineAt(levelOf(r.Level), carillonv1.LogStream_LOG_STREAM_UNSPECIFIED), h.text(ctx, r))
		ctx = context.WithValue(ctx, capturedKey{}, true)
	}
	if !h.next.Enabled(ctx, r.Level) {
		return nil
	}
	return h.next.Handle(ctx, r)
}

// text returns a record's message, followed by its attributes as key=value.
func (h *handler) text(ctx context.Context, r slog.Record) string {
	message := strings.TrimSuffix(r.Message, "\n")
	r.Time, r.Level, r.Message = time.Time{}, slog.LevelInfo, ""
	var b strings.Builder
	_ = h.formatter(&b).Handle(ctx, r) // writing to memory does not fail
	return message + strings.TrimSuffix(strings.TrimPrefix(b.String(), `level=INFO msg=""`), "\n")
}

func (h *handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	own := append([]slog.Attr(nil), attrs...) // next owns attrs
	return &handler{h.next.WithAttrs(attrs), h.logOf, func(w io.Writer) slog.Handler { return h.formatter(w).WithAttrs(own) }}
}

func (h *handler) WithGroup(name string) slog.Handler {
	return &handler{h.next.WithGroup(name), h.logOf, func(w io.Writer) slog.Handler { return h.formatter(w).WithGroup(name) }}
}

func levelOf(level slog.Level) carillonv1.LogLevel {
	switch {
	case level < slog.LevelInfo:
		return carillonv1.LogLevel_LOG_LEVEL_DEBUG
	case level < slog.LevelWarn:
		return carillonv1.LogLevel_LOG_LEVEL_INFO
	case level < slog.LevelError:
		return carillonv1.LogLevel_LOG_LEVEL_WARN
	default:
		return carillonv1.LogLevel_LOG_LEVEL_ERROR
	}
}
