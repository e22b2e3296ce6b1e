package journal

import (
	"bytes"
	"runtime"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

const (
	// An active goroutine counts as idle after ownLimit even if the process is busy, or after foreignLimit if the attempt has foreign
	// goroutines. Each wait that ends this way shortens the later ones, so that a wide fan-out on a busy worker is not slow.
	ownLimit     = 500 * time.Millisecond
	foreignLimit = 100 * time.Millisecond
	// foreignBudget limits the sum of an attempt's waits for foreign goroutines.
	foreignBudget = time.Second
	// An own goroutine gets at least its limit divided by ownShare, which is nearly always enough for it to make a call or to end.
	ownShare = 100
	// The process is probed quickProbes times without a pause, and then every probeInterval.
	quickProbes   = 16
	probeInterval = time.Millisecond
)

// goroutine is a goroutine that has made durable calls, or that runs a branch.
type goroutine struct {
	// isOwn is true for the handler's goroutine and those of branches, whose end the attempt sees. The others are foreign.
	isOwn bool
	// branch is nil unless the goroutine was started for one.
	branch *Branch
	// call is the call whose function it is running, if any.
	call *Call
	// isAbandoned is set if the handler returned while the goroutine was waiting.
	isAbandoned bool
}

// goroutines tells when a handler is idle, which means that it has done all that it can with the outcomes that it has received.
//
// That is exact while own goroutines go from one durable call to the next. Go does not reveal when a given goroutine blocks on
// something else, or when a foreign one ends. Those count as idle once no goroutine of the process can run, or after a time limit.
type goroutines struct {
	byID map[uint64]*goroutine
	// active has those that are running the handler's code, and stalled the own ones that still were when they counted as idle.
	active, stalled map[*goroutine]bool
	// hasUnseen is set while goroutines that have not made a call yet may be about to.
	hasUnseen              bool
	hasHandler, hasForeign bool
	// since is when the current wait began, probes counts its probes, and timeouts counts the waits that have used up their time.
	since            time.Time
	probes, timeouts int
	// waking counts the goroutines that have been resumed, but have not run yet. No time limit applies to them.
	waking int
	// spent is the sum of the waits for foreign goroutines.
	spent time.Duration
}

func newGoroutines() goroutines {
	return goroutines{byID: map[uint64]*goroutine{}, active: map[*goroutine]bool{}, stalled: map[*goroutine]bool{}}
}

// caller returns the calling goroutine, whose id is given.
func (t *goroutines) caller(id uint64, scope Scope) *goroutine {
	g := t.byID[id]
	if g != nil {
		return g
	}
	g = &goroutine{isOwn: !t.hasHandler && scope.OnHandlerGoroutine()}
	t.byID[id] = g
	if g.isOwn {
		t.hasHandler = true
	} else {
		t.hasForeign = true
		t.expectUnseen()
	}
	return g
}

func (t *goroutines) expectUnseen() {
	t.hasUnseen, t.since, t.probes = true, time.Now(), 0
}

func (t *goroutines) activate(g *goroutine) {
	delete(t.stalled, g)
	t.active[g], t.since, t.probes = true, time.Now(), 0
}

// noteAwake is called by a goroutine that has been resumed. In a busy process, it may have had to wait for a thread.
func (t *goroutines) noteAwake() {
	t.waking--
	t.since = time.Now()
}

func (t *goroutines) deactivate(g *goroutine) {
	delete(t.stalled, g)
	delete(t.active, g)
}

// probe reports whether the handler is idle, and otherwise when to ask again.
func (t *goroutines) probe() (isIdle bool, again time.Duration) {
	if len(t.active) == 0 && !t.hasUnseen {
		return true, 0
	}
	if t.spent >= foreignBudget && t.waking == 0 && !t.isOwnActive() {
		clear(t.active)
		t.hasUnseen = false
		return true, 0
	}
	waited, limit := time.Since(t.since), foreignLimit/time.Duration(1+t.timeouts)
	if !t.hasForeign && !t.hasUnseen {
		limit = ownLimit / time.Duration(1+t.timeouts)
		if waited < limit/ownShare {
			return false, limit/ownShare - waited
		}
	}
	isLate := waited >= max(limit, probeInterval)
	t.probes++
	// The first probe may run on a goroutine that is about to block.
	if t.probes == 1 || t.waking > 0 || !isProcessQuiet(isLate) && !isLate {
		if t.probes < quickProbes {
			return false, 0
		}
		return false, probeInterval
	}
	if isLate || !t.hasForeign {
		t.timeouts++
	}
	if t.hasForeign {
		t.spent += min(waited, foreignLimit)
	}
	for g := range t.active {
		if g.isOwn {
			t.stalled[g] = true
		}
	}
	clear(t.active)
	t.hasUnseen = false
	return true, 0
}

func (t *goroutines) isOwnActive() bool {
	for g := range t.active {
		if g.isOwn {
			return true
		}
	}
	return false
}

// restingSyscalls is the number of goroutines that stay in a system call while the process is quiet, as that of os/signal does.
var restingSyscalls atomic.Uint64

// isProcessQuiet reports whether every goroutine but the caller is blocked. With isLate, it assumes that the system calls in progress
// will last.
func isProcessQuiet(isLate bool) bool {
	samples := []metrics.Sample{
		{Name: "/sched/goroutines/running:goroutines"},
		{Name: "/sched/goroutines/runnable:goroutines"},
		{Name: "/sched/goroutines/not-in-go:goroutines"},
	}
	metrics.Read(samples)
	if samples[0].Value.Uint64() > 1 || samples[1].Value.Uint64() > 0 {
		return false
	}
	syscalls := samples[2].Value.Uint64()
	if syscalls > restingSyscalls.Load() && !isLate {
		return false
	}
	restingSyscalls.Store(syscalls)
	return true
}

// goroutineID returns the number in the header of the caller's stack trace. A context cannot identify a goroutine, because the go
// statement shares it.
func goroutineID() (id uint64) {
	var buffer [40]byte
	header := buffer[:runtime.Stack(buffer[:], false)]
	for _, c := range bytes.TrimPrefix(header, []byte("goroutine ")) {
		if c < '0' || c > '9' {
			break
		}
		id = id*10 + uint64(c-'0')
	}
	return id
}
