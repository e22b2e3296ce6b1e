package etcdplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// zapBridge is a zap core that writes to slog. etcd's info messages are useful only for debugging etcd, so they are
// logged at debug level. Warnings and errors keep their levels, except for expectedWarnings.
type zapBridge struct {
	log    *slog.Logger
	fields []zapcore.Field
}

// newZapLogger returns a zap logger that writes to log. It logs each message at most once a minute, because etcd
// repeats a warning for every affected request.
func newZapLogger(log *slog.Logger, options ...zap.Option) *zap.Logger {
	bridge := zapBridge{log: log.With("component", "etcd")}
	return zap.New(zapcore.NewSamplerWithOptions(bridge, time.Minute, 1, 0), options...)
}

// ErrMemberBehind is passed to ServerConfig.OnFatal when the leader shows that this member's log has lost entries.
var ErrMemberBehind = errors.New("the control plane's log lacks entries that this node has acknowledged")

// memberBehindPanic begins the message with which raft panics in the case of ErrMemberBehind.
const memberBehindPanic = "tocommit("

// fatalHook makes etcd call fatal instead of exiting or panicking.
func fatalHook(fatal func(error)) []zap.Option {
	if fatal == nil {
		return nil
	}
	return []zap.Option{zap.WithFatalHook(onFatal(fatal)), zap.WithPanicHook(onFatal(fatal))}
}

// onFatal receives the log entry with which etcd gives up.
type onFatal func(error)

func (f onFatal) OnWrite(entry *zapcore.CheckedEntry, fields []zapcore.Field) {
	if entry.Message == removedMemberPanic {
		panic(removedMemberPanic) // the stopGate fails only the request
	}
	if strings.HasPrefix(entry.Message, memberBehindPanic) { // raft has no error value for this
		f(ErrMemberBehind)
		return
	}
	for _, field := range fields {
		if cause, ok := field.Interface.(error); ok {
			f(fmt.Errorf("etcd: %s: %w", entry.Message, cause))
			return
		}
	}
	f(fmt.Errorf("etcd: %s", entry.Message))
}

// levelOf returns the level at which an entry is logged.
func levelOf(entry zapcore.Entry) zapcore.Level {
	if expectedWarnings[entry.Message] {
		return zapcore.DebugLevel
	}
	return entry.Level
}

func slogLevel(level zapcore.Level) slog.Level {
	switch {
	case level >= zapcore.ErrorLevel:
		return slog.LevelError
	case level == zapcore.WarnLevel:
		return slog.LevelWarn
	default:
		return slog.LevelDebug
	}
}

func (b zapBridge) Enabled(level zapcore.Level) bool {
	return b.log.Enabled(context.Background(), slogLevel(level))
}

func (b zapBridge) With(fields []zapcore.Field) zapcore.Core {
	return zapBridge{log: b.log, fields: append(slices.Clip(b.fields), fields...)}
}

func (b zapBridge) Check(entry zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if !b.Enabled(levelOf(entry)) {
		return checked
	}
	return checked.AddCore(entry, b)
}

// isRepeatedPromotion reports whether a field holds the error for promoting a member that already votes. A learner repeats its request
// until it has applied the promotion, which can be after the other members have.
func isRepeatedPromotion(f zapcore.Field) bool {
	err, _ := f.Interface.(error)
	return errors.Is(err, membership.ErrMemberNotLearner)
}

func (b zapBridge) Write(entry zapcore.Entry, fields []zapcore.Field) error {
	if slices.ContainsFunc(fields, isRepeatedPromotion) {
		entry.Level = zapcore.DebugLevel
	}
	encoder := zapcore.NewMapObjectEncoder()
	for _, f := range b.fields {
		f.AddTo(encoder)
	}
	for _, f := range fields {
		f.AddTo(encoder)
	}
	attrs := make([]slog.Attr, 0, len(encoder.Fields))
	for _, key := range slices.Sorted(maps.Keys(encoder.Fields)) {
		attrs = append(attrs, slog.Any(key, encoder.Fields[key]))
	}
	b.log.LogAttrs(context.Background(), slogLevel(levelOf(entry)), entry.Message, attrs...)
	return nil
}

func (b zapBridge) Sync() error { return nil }

// expectedWarnings are etcd warnings that become debug messages. They result from our deliberate configuration, from a first
// start (the storage version is written only once the member has a term), from a learner that retries its promotion
// until it succeeds, or from the removal of a member, whose data the node discards by itself.
var expectedWarnings = map[string]bool{
	"Failed to detect schema version":                                                      true,
	"failed to update storage version":                                                     true,
	"rejecting promote learner: learner is not ready":                                      true,
	"data-dir used by this member must be removed":                                         true,
	"failed to promote a member":                                                           true,
	"simple token is not cryptographically signed":                                         true,
	"Running http and grpc server on single port. This is not recommended for production.": true,

	"Failed to detect storage schema version. Please wait till wal snapshot before upgrading cluster.": true,

	removedMemberPanic: true,

	// OpenServer returns the same error. A node that joins at the same time as another retries it.
	"bootstrap failed": true,
	// The peer that made the request gets the error, unless it has stopped waiting.
	"unexpected v2 response error": true,
	// etcd has repeated a read while its streams were opening, and received both responses.
	"ignored out-of-date read index response; local node read indexes queueing up and waiting to be in sync with leader": true,
	// A peer has been admitted but has not started its member yet, or the new cluster has not decided its version. An unreachable
	// peer has a warning of its own.
	"failed to unmarshal cluster response":             true,
	"failed to unmarshal response":                     true,
	"failed to convert response":                       true,
	"failed to get version":                            true,
	"failed to get downgrade enabled status":           true,
	"failed to parse cluster version of remote member": true,
}
