// Package alarm records conditions that an operator should see until they end. Any part of a node may raise one; the cluster status
// and the metrics report them.
package alarm

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/carillon-scheduler/carillon/shard/backend"
)

// maxNames limits how many shards or nodes a message lists.
const maxNames = 10

// Board holds the alarms that are currently raised on this node. It is safe for concurrent use.
type Board struct {
	logger *slog.Logger
	nowMS  func() int64

	mu     sync.Mutex
	raised []backend.Alarm
}

// NewBoard returns a board without alarms.
func NewBoard(logger *slog.Logger, nowMS func() int64) *Board {
	return &Board{logger: logger, nowMS: nowMS}
}

// Set raises or clears an alarm. Only a change is logged.
func (b *Board) Set(name string, on bool, message string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.IndexFunc(b.raised, func(r backend.Alarm) bool { return r.Name == name })
	switch {
	case on && i < 0:
		b.raised = append(b.raised, backend.Alarm{Name: name, Message: message, SinceMS: b.nowMS()})
		b.logger.Error("alarm raised", "alarm", name, "message", message)
	case on:
		b.raised[i].Message = message
	case i >= 0:
		b.raised = slices.Delete(b.raised, i, i+1)
		b.logger.Info("alarm ended", "alarm", name)
	}
}

// List returns the raised alarms, oldest first.
func (b *Board) List() []backend.Alarm {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.raised)
}

// Join lists names for a message, and abbreviates a long list.
func Join(names []string) string {
	if len(names) > maxNames {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames], ", "), len(names)-maxNames)
	}
	return strings.Join(names, ", ")
}
