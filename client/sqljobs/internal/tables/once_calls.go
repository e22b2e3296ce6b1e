package tables

import (
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/internal/journal"
)

var errRepeated = errors.New("once: a second Once without a key in the same attempt or step cannot be applied; " +
	"make all changes in one call, or give each its own key with OnceKey")

// calls remembers the successful calls of one attempt, to distinguish a second call from a redelivery or a call on another database.
type calls struct {
	// commits is raised before a commit, so that a concurrent call sees it. It is lowered if the commit fails, because the record
	// may exist nevertheless, and a retry may then read it.
	commits atomic.Int32
	// replayed has the identities of the records whose stored results were returned.
	replayed sync.Map
}

// noteReplay records that a stored result is returned, and reports whether an earlier call has succeeded with the same record.
func (c *calls) noteReplay(identity string, isFromThisDelivery bool) (isRepeated bool) {
	_, wasReplayed := c.replayed.LoadOrStore(identity, nil)
	return wasReplayed || isFromThisDelivery && c.commits.Load() > 0
}

// attempt includes the fields that a test changes when it reuses an Execution for another delivery.
type attempt struct {
	execution weak.Pointer[client.Execution]
	id        string
	number    uint32
	fencing   uint64
	// step separates the runs of durable steps' functions. It is weak because an Invocation refers to its Execution.
	step weak.Pointer[journal.Invocation]
}

// attempts maps each attempt to its *calls, until its Execution is garbage collected.
var attempts sync.Map

func callsOf(e *client.Execution, step *journal.Invocation) *calls {
	key := attempt{weak.Make(e), e.ID, e.Attempt, e.FencingNumber, weak.Make(step)}
	c, exists := attempts.LoadOrStore(key, new(calls))
	if !exists {
		runtime.AddCleanup(e, func(key attempt) { attempts.Delete(key) }, key)
	}
	return c.(*calls)
}
