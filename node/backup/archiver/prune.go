package archiver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
)

const (
	pruningAlarm = "archive-pruning"
	// pruneEvery is measured by the node's clock. pruneRetry is in real time, and doubles after each failure.
	pruneEvery = time.Hour
	pruneRetry = time.Minute
)

var errLostRecoveryPoint = errors.New("the recovery point could not be restored, so the cluster has begun a new history")

// pruner looks for lost files and applies the retention while this node is the controller.
type pruner struct {
	*shared
	schedule pruneSchedule
	watcher  keyWatcher
}

func newPruner(s *shared) *pruner { return &pruner{shared: s, watcher: keyWatcher{shared: s}} }

// pruneSchedule bounds how often the archive is listed. The zero value is due at once.
type pruneSchedule struct {
	dueMS int64
	// backOff is 0 unless the last attempt has failed.
	backOff time.Duration
	retryAt time.Time
}

func (s *pruneSchedule) isDue(nowMS int64, now time.Time) bool {
	return nowMS >= s.dueMS || s.backOff > 0 && !now.Before(s.retryAt)
}

// record notes the outcome of an attempt, and reports whether both it and the one before have failed.
func (s *pruneSchedule) record(err error, nowMS int64, now time.Time) (keepsFailing bool) {
	previous := s.backOff
	*s = pruneSchedule{dueMS: nowMS + pruneEvery.Milliseconds()}
	if err != nil {
		s.backOff = min(max(2*previous, pruneRetry), pruneEvery)
		s.retryAt = now.Add(s.backOff)
	}
	return err != nil && previous > 0
}

// run goes by the time of the last successful round, whose clock was trusted. It begins once there is a recovery point.
func (p *pruner) run(ctx context.Context) {
	for p.wakePruner.Wait(ctx) {
		h, nowMS := p.history.Load(), p.roundMS.Load()
		if p.watcher.hasProgressed() {
			p.schedule.dueMS = 0
		}
		switch {
		case !p.IsController():
			p.failures.set(checking, nil)
			p.failures.set(pruning, nil)
			p.Alarms.Set(pruningAlarm, false, "")
			p.schedule = pruneSchedule{}
			p.watcher.publish(archive.KeyChange{}, nil)
		case h == nil || nowMS == 0 || !p.schedule.isDue(nowMS, time.Now()):
		case p.ledger.recoveryPoint(p.Local.Map.Shards()) != 0:
			err := p.prune(ctx, h, nowMS)
			if errors.Is(err, fs.ErrNotExist) && h.CheckPresent(ctx) != nil {
				continue // the rounds report an unmounted volume, and the next one that succeeds wakes this loop
			} else if err != nil {
				err = fmt.Errorf("prune %s: %w", p.location, err)
			}
			p.Alarms.Set(pruningAlarm, p.schedule.record(err, nowMS, time.Now()), fmt.Sprint("the archive keeps growing: ", err))
			p.failures.note(ctx, pruning, err)
		}
	}
}

// prune ends the history instead if files that the recovery point needs are lost. The ledger cannot know that, and would go on
// advancing.
func (p *pruner) prune(ctx context.Context, h *archive.History, nowMS int64) error {
	recoveryMS := p.ledger.recoveryPoint(p.Local.Map.Shards())
	before := p.ledger.about(p.Local.Map.Shards()).shards
	c, err := h.Catalog(ctx)
	if err == nil {
		err = h.CheckPresent(ctx) // an unmounted volume has lost nothing
	}
	if err != nil {
		return err
	}
	if len(c.Problems) > 0 && !slices.ContainsFunc(c.Times(), func(i archive.Interval) bool { return i.ToMS >= recoveryMS }) {
		lost := describeProblems(c.Problems)
		if err := p.endHistory(ctx, h, lost.Error()); err != nil {
			return err
		}
		p.failures.set(checking, fmt.Errorf("%w: %w", errLostRecoveryPoint, lost))
		return nil
	}
	p.failures.set(checking, describeProblems(slices.DeleteFunc(slices.Clone(c.Problems), func(p archive.Problem) bool { return p.Kind == archive.Foreign })))
	change, err := c.KeyChange(ctx) // after an error, it lacks only earlier histories
	p.watcher.publish(change, before)
	return cmp.Or(c.Prune(ctx, archive.Policy{NowMS: nowMS, Retention: p.Retention, IsVirtual: p.IsClockVirtual}), err)
}

// describeProblems returns nil if there are none.
func describeProblems(problems []archive.Problem) error {
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("%s; 'carillon backup list' shows all unusable files", problems[0].Detail)
}
