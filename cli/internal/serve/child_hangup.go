package serve

import (
	"context"
	"os/signal"
	"syscall"
)

// UntilHangup returns a context that ends when the terminal is closed. Servers ignore that, so the command that has started them must
// stop them.
func UntilHangup(parent context.Context) (context.Context, context.CancelFunc) {
	if signal.Ignored(syscall.SIGHUP) { // handling it would defeat nohup
		return context.WithCancel(parent)
	}
	return signal.NotifyContext(parent, syscall.SIGHUP)
}
