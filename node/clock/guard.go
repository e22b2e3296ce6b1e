// Package clock provides the clock guard, which keeps a wrong or jumping wall clock from firing jobs at the wrong time.
//
// The guard maintains a disciplined clock: a wall time that it has accepted, plus the time elapsed since then on the boot
// clock. The boot clock cannot be set and keeps running during system sleep, so a suspended laptop does not look like a
// clock step. Small drift is corrected gradually (slewed). A step larger than Config.StepLimit suspends firing at once and
// does not affect the disciplined clock. Firing resumes when the wall clock is corrected, or when the guard accepts the
// new time after Config.Hold. Occurrences that fell due in the meantime are late and follow their jobs' catch-up policies.
//
// In a cluster the majority decides. A node whose clock disagrees with the majority suspends firing until it agrees again,
// and a step is accepted if and only if it leads to the majority's time.
//
// The package never sets the system clock and knows nothing about jobs. A node has one Guard. Now, MayFire and State are
// safe for concurrent use. Run is the guard's only goroutine and the only caller of check.
//
// The package is not stable: any release may change it.
package clock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// DefaultCheckInterval is how often the wall clock is checked, and so how long a step can go undetected. An undetected
	// step cannot fire anything, because the disciplined clock does not follow it.
	DefaultCheckInterval = 200 * time.Millisecond
	// slewPerMille bounds how much faster or slower than real time the disciplined clock runs to meet the wall clock.
	slewPerMille = 5
	// readAttempts limits the attempts to read both clocks without the process being interrupted in between.
	readAttempts = 4
)

// Config configures a Guard.
type Config struct {
	// StepLimit is the largest difference between the wall clock and the disciplined clock that is slewed. A larger one
	// suspends firing.
	StepLimit time.Duration
	// Hold is how long the guard waits for a step to be corrected before it accepts the new time.
	Hold time.Duration
	// CheckInterval is how often the wall clock is checked. The default is DefaultCheckInterval.
	CheckInterval time.Duration
	// Peers returns how far each other node's disciplined clock is ahead of this node's. It must include only nodes that
	// were seen recently and have not suspended firing. It is called on Run's goroutine, and may be nil if there are no
	// peers.
	Peers func() []time.Duration
	// Sources provides the clocks. The default is SystemSources.
	Sources Sources
	// Changed, if set, is called on Run's goroutine after MayFire has changed, and once when Run starts if firing is
	// already suspended. It must not block.
	Changed func()
	Logger  *slog.Logger
}

func (c *Config) validate() error {
	if c.CheckInterval == 0 {
		c.CheckInterval = DefaultCheckInterval
	}
	if c.Sources == nil {
		c.Sources = SystemSources()
	}
	switch {
	case c.StepLimit < time.Millisecond:
		return fmt.Errorf("make clock guard: StepLimit is %s, must be at least 1ms", c.StepLimit)
	case c.Hold < 0:
		return fmt.Errorf("make clock guard: Hold is %s, must not be negative", c.Hold)
	case c.CheckInterval < time.Millisecond:
		return fmt.Errorf("make clock guard: CheckInterval is %s, must be at least 1ms", c.CheckInterval)
	case c.Logger == nil:
		return errors.New("make clock guard: Logger is nil")
	}
	return nil
}

// Reason is why firing is suspended.
type Reason uint8

const (
	// Agreed means that the clocks agree and firing is not suspended.
	Agreed Reason = iota
	// Stepped means that the wall clock and the disciplined clock differ by more than Config.StepLimit.
	Stepped
	// StartedBehind means that the node started with its wall clock behind the newest timestamp in its log.
	StartedBehind
	// StandingStill means that a backward step was accepted. The disciplined clock never goes back, so it is stopped until
	// the wall clock catches up. A restart accepts the wall clock without waiting for that.
	StandingStill
	// Outvoted means that a majority of the nodes agree on a different time.
	Outvoted
)

// State is the result of a clock check.
type State struct {
	Reason Reason
	// Offset is the wall clock minus the disciplined clock. For StartedBehind it is the wall clock minus the newest
	// timestamp in the log, and for Outvoted it is this node's disciplined clock minus the majority's.
	Offset time.Duration
	// Held is how long firing had been suspended at the last check.
	Held time.Duration
}

// OK reports whether firing is allowed.
func (s State) OK() bool { return s.Reason == Agreed }

// String describes the state for logs and status output.
func (s State) String() string {
	offset, held := s.Offset.Round(time.Millisecond), s.Held.Round(time.Second)
	switch s.Reason {
	case Agreed:
		return "wall clock agrees"
	case Stepped:
		return fmt.Sprintf("wall clock stepped by %s; waited %s so far for it to be corrected", offset, held)
	case StartedBehind:
		return fmt.Sprintf("wall clock is %s behind the newest record of this node; waited %s so far for it to be corrected", -offset, held)
	case Outvoted:
		return fmt.Sprintf("the other nodes' clocks agree with one another, but this one is %s ahead of them", offset)
	default:
		return fmt.Sprintf("wall clock stepped back; it is %s behind and has to catch up; wait for that or restart the node", -offset)
	}
}

// Guard maintains the disciplined clock and decides whether jobs may fire. The package comment describes its rules. Now
// and MayFire take no lock, so they can be called on hot paths.
type Guard struct {
	cfg Config

	// segment is the current piece of the disciplined clock. Now reads it and check replaces it.
	segment atomic.Pointer[segment]
	// lastMS is the greatest time Now has returned.
	lastMS  atomic.Int64
	mayFire atomic.Bool

	// Only check uses the next three fields. newestMS is the newest timestamp in the log at startup. suspendedAt is the
	// boot clock's reading when the current offset was first seen. warned is set once a difference of more than half the
	// limit has been logged.
	newestMS    int64
	suspendedAt int64
	warned      bool

	mu    sync.Mutex
	state State // guarded by mu
}

// segment defines the disciplined clock as a function of the boot clock. It reads base at boot time from and then advances
// with the boot clock, while the correction adjust is applied gradually. All values are nanoseconds.
type segment struct{ from, base, adjust int64 }

func (l *segment) at(boot int64) int64 {
	elapsed := max(0, boot-l.from)
	slew := elapsed / 1000 * slewPerMille
	return l.base + elapsed + max(-slew, min(slew, l.adjust))
}

// New returns a guard that starts from the wall clock. lastStampMS is the newest timestamp in this node's log, or 0 if
// there is none. If the wall clock is behind it by more than cfg.StepLimit, firing is suspended until the wall clock
// catches up or cfg.Hold has passed.
func New(cfg Config, lastStampMS int64) (*Guard, error) {
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	g := &Guard{cfg: cfg, newestMS: lastStampMS}
	wall, boot := g.read()
	behind := lastStampMS*int64(time.Millisecond) - wall
	if behind > int64(cfg.StepLimit) {
		g.segment.Store(&segment{from: boot, base: wall})
		g.suspendedAt = boot
		g.setState(State{Reason: StartedBehind, Offset: -time.Duration(behind)})
		g.cfg.Logger.Warn("firing suspended: clock is not trusted", "reason", g.State().String())
		return g, nil
	}
	// If the wall clock is only slightly behind, start at the log's newest timestamp and slew towards the wall clock.
	g.segment.Store(&segment{from: boot, base: wall + max(0, behind), adjust: min(0, -behind)})
	g.setState(State{})
	return g, nil
}

// Now returns the disciplined clock in Unix milliseconds. It never goes back.
func (g *Guard) Now() int64 {
	now := g.segment.Load().at(g.cfg.Sources.Boot()) / int64(time.Millisecond)
	for {
		last := g.lastMS.Load()
		if now <= last {
			return last
		}
		if g.lastMS.CompareAndSwap(last, now) {
			return now
		}
	}
}

// MayFire reports whether the clock is trusted, so that due jobs may fire.
func (g *Guard) MayFire() bool { return g.mayFire.Load() }

// State returns the result of the last check.
func (g *Guard) State() State {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.state
}

func (g *Guard) setState(s State) {
	g.mu.Lock()
	g.state = s
	g.mu.Unlock()
	g.mayFire.Store(s.OK())
}

// Run checks the wall clock until ctx ends; then it returns nil.
func (g *Guard) Run(ctx context.Context) error {
	if g.cfg.Changed != nil && !g.MayFire() {
		g.cfg.Changed()
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-Next(g.cfg.CheckInterval):
			g.check()
		}
	}
}

// check compares the clocks once.
func (g *Guard) check() {
	wall, boot := g.read()
	before := g.State()
	after := g.evaluate(before, wall, boot, g.majority())
	g.setState(after)
	if before.Reason == after.Reason {
		return
	}
	if after.OK() {
		g.cfg.Logger.Info("firing resumed: clock is trusted again", "after", before.String())
	} else {
		g.cfg.Logger.Warn("firing suspended: clock is not trusted", "reason", after.String())
	}
	if g.cfg.Changed != nil && before.OK() != after.OK() {
		g.cfg.Changed()
	}
}

// read reads the wall clock and the boot clock as close together as possible.
func (g *Guard) read() (wall, boot int64) {
	for range readAttempts {
		before := g.cfg.Sources.Boot()
		wall = g.cfg.Sources.Wall()
		boot = g.cfg.Sources.Boot()
		if boot-before < int64(g.cfg.StepLimit)/10 {
			break
		}
	}
	return wall, boot
}

// majorityTime is how far the majority's time is ahead of this node's disciplined clock. known is false if too few peers
// agree with one another to outvote this node.
type majorityTime struct {
	ahead time.Duration
	known bool
}

// majority finds the largest group of peers whose clocks agree. The group decides if it is more than half of all nodes,
// counting this node in the total.
func (g *Guard) majority() majorityTime {
	if g.cfg.Peers == nil {
		return majorityTime{}
	}
	offsets := slices.Sorted(slices.Values(g.cfg.Peers()))
	best := majorityTime{}
	most := 0
	for i, low := range offsets {
		n := 0
		for _, offset := range offsets[i:] {
			if offset-low <= g.cfg.StepLimit {
				n++
			}
		}
		if n > most {
			most, best.ahead = n, offsets[i+n/2]
		}
	}
	best.known = 2*most > len(offsets)+1
	return best
}

// evaluate updates the disciplined clock and returns the guard's new state.
func (g *Guard) evaluate(before State, wall, boot int64, others majorityTime) State {
	disciplined := g.segment.Load().at(boot)
	offset := time.Duration(wall - disciplined)
	switch {
	case others.known && before.Reason != StandingStill:
		return g.evaluateWithMajority(before, offset, wall, boot, others.ahead)
	case before.Reason == StartedBehind:
		return g.evaluateAtStart(before, offset, wall, boot)
	case before.Reason == Outvoted:
		return State{Reason: Outvoted, Offset: before.Offset, Held: g.suspendedFor(boot)} // until a majority agrees with this node
	case before.Reason == Stepped:
		if offset.Abs() <= g.cfg.StepLimit {
			return g.follow(disciplined, offset, boot)
		}
		if g.holdExpired(before.Offset, offset, boot) {
			return g.accept(wall, boot)
		}
		return State{Reason: Stepped, Offset: offset, Held: g.suspendedFor(boot)}
	case offset.Abs() > g.cfg.StepLimit:
		g.suspendedAt = boot
		return State{Reason: Stepped, Offset: offset}
	}
	return g.follow(disciplined, offset, boot)
}

// evaluateWithMajority is evaluate for the case that a majority agrees on a time; ahead is that time minus the disciplined
// clock. The wall clock is followed if it matches that time and accepted if it has stepped to it. Otherwise firing is
// suspended.
func (g *Guard) evaluateWithMajority(before State, offset time.Duration, wall, boot int64, ahead time.Duration) State {
	limit := g.cfg.StepLimit
	steps, agrees := offset.Abs() > limit, (offset-ahead).Abs() <= limit
	switch {
	case !steps && ahead.Abs() <= limit:
		return g.follow(g.segment.Load().at(boot), offset, boot)
	case steps && agrees:
		return g.accept(wall, boot)
	}
	if before.OK() {
		g.suspendedAt = boot
	}
	if steps {
		return State{Reason: Stepped, Offset: offset, Held: g.suspendedFor(boot)}
	}
	return State{Reason: Outvoted, Offset: -ahead, Held: g.suspendedFor(boot)}
}

// evaluateAtStart keeps firing suspended until the wall clock has reached the log's newest timestamp or Config.Hold has
// passed. No time has been accepted yet, so the disciplined clock tracks the wall clock meanwhile.
func (g *Guard) evaluateAtStart(before State, step time.Duration, wall, boot int64) State {
	behind := time.Duration(g.newestMS*int64(time.Millisecond) - wall)
	expired := g.holdExpired(0, step, boot)
	if behind <= g.cfg.StepLimit || expired {
		return g.accept(wall, boot)
	}
	g.segment.Store(&segment{from: boot, base: wall})
	return State{Reason: before.Reason, Offset: -behind, Held: g.suspendedFor(boot)}
}

// holdExpired reports whether an offset has lasted for Config.Hold. If it has changed by more than the step limit, that is
// a new step and the wait starts again.
func (g *Guard) holdExpired(before, offset time.Duration, boot int64) bool {
	if (offset - before).Abs() > g.cfg.StepLimit {
		g.suspendedAt = boot
	}
	return g.suspendedFor(boot) >= g.cfg.Hold
}

func (g *Guard) suspendedFor(boot int64) time.Duration { return time.Duration(boot - g.suspendedAt) }

// accept sets the disciplined clock to the wall clock.
func (g *Guard) accept(wall, boot int64) State {
	g.segment.Store(&segment{from: boot, base: wall})
	return g.agreedState(boot)
}

// follow slews the disciplined clock towards the wall clock.
func (g *Guard) follow(disciplined int64, offset time.Duration, boot int64) State {
	warn := offset.Abs() > g.cfg.StepLimit/2
	if warn && !g.warned {
		g.cfg.Logger.Warn("wall clock is drifting from the disciplined clock", "offset", offset.String(), "limit", g.cfg.StepLimit.String())
	}
	g.warned = warn
	g.segment.Store(&segment{from: boot, base: disciplined, adjust: int64(offset)})
	return g.agreedState(boot)
}

// agreedState returns the state of a guard that agrees with the wall clock. Firing is allowed unless Now has already
// returned a later time. Now can be called concurrently and check can be descheduled, so the boot clock is read again
// after lastMS, and a difference of up to a tenth of the step limit is ignored.
func (g *Guard) agreedState(boot int64) State {
	last := g.lastMS.Load() * int64(time.Millisecond)
	behind := last - g.segment.Load().at(g.cfg.Sources.Boot())
	if behind <= int64(g.cfg.StepLimit)/10 {
		return State{}
	}
	return State{Reason: StandingStill, Offset: -time.Duration(behind), Held: g.suspendedFor(boot)}
}
