package journal

import (
	"context"
	"sync"
)

type runningKey struct{}

// Invocation is one run of a step's function. A step with a policy can have several in one attempt.
type Invocation struct {
	*Call
	// checksMu guards checks, because the function may use several goroutines.
	checksMu sync.Mutex
	checks   []func() error
}

// Running returns the invocation that ctx belongs to, or nil.
func Running(ctx context.Context) *Invocation {
	invocation, _ := ctx.Value(runningKey{}).(*Invocation)
	return invocation
}

// CheckBeforeRecording calls check if the function succeeds. If it fails, the step is not recorded, and the job fails permanently.
func (i *Invocation) CheckBeforeRecording(check func() error) {
	i.checksMu.Lock()
	defer i.checksMu.Unlock()
	i.checks = append(i.checks, check)
}

func (i *Invocation) check() error {
	i.checksMu.Lock()
	defer i.checksMu.Unlock()
	for _, check := range i.checks {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}
