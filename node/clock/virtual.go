package clock

import (
	"context"
	"sync/atomic"
)

// Virtual is a clock that advances only when Set is called. It replaces the Guard in a development server. Its time is
// correct by definition, so it never suspends firing. It is safe for concurrent use.
type Virtual struct{ nowMS atomic.Int64 }

// NewVirtual returns a clock set to the later of startMS and lastStampMS, the newest timestamp in the node's log, so that
// time does not go back across a restart. Both are Unix milliseconds.
func NewVirtual(startMS, lastStampMS int64) *Virtual {
	v := &Virtual{}
	v.nowMS.Store(max(startMS, lastStampMS))
	return v
}

// Now returns the clock's time in Unix milliseconds. It never goes back.
func (v *Virtual) Now() int64 { return v.nowMS.Load() }

// Set advances the clock to toMS. It does nothing if toMS is in the past.
func (v *Virtual) Set(toMS int64) {
	for {
		now := v.nowMS.Load()
		if toMS <= now || v.nowMS.CompareAndSwap(now, toMS) {
			return
		}
	}
}

// MayFire always returns true.
func (v *Virtual) MayFire() bool { return true }

// State always returns a state with the reason Agreed.
func (v *Virtual) State() State { return State{} }

// Run blocks until ctx ends and returns nil.
func (v *Virtual) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}
