package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// maxChecks limits the queued checks. Each holds a snapshot, which delays compaction, so further requests fail.
	maxChecks = 8
	// abandonTimeout is how long a check continues without being polled. It exceeds maxUnreachableTimeout, after which a verifier
	// gives up.
	abandonTimeout = 30 * time.Second
	// maxFindings is how many results are kept for verifiers to collect.
	maxFindings = 256
	// maxViolations is how many violations of a replica are reported in detail. All of them are counted.
	maxViolations = 20
	// After every checkRows rows, the reader pauses in proportion to the time that reading them took. At most maxCheckBatch of
	// that time counts, because a slower batch was waiting for the CPU or the disk and has already yielded to other work.
	checkRows     = 1000
	maxCheckBatch = 10 * time.Millisecond
)

// Reasons why a check has no result.
var (
	errTooManyChecks = errors.New("too many verifications at once")
	errAbandoned     = errors.New("the check was cancelled because nobody was waiting for its result")
)

// Checker hashes the rows of this node's replicas and checks their invariants when they apply a Verify command. It keeps the
// results until a Verifier on any node collects them. A check may take any time, but is cancelled when nobody polls for it.
//
// The replica loop calls Enqueue. Run performs the checks one at a time, throttled to a share of one core. The methods are
// safe for concurrent use.
type Checker struct {
	// CopyChecked receives the result of each check of a split's copy. It must be set before Run.
	CopyChecked func(replica.CopyCheck)

	logger *slog.Logger
	// schedules checks the horizons of cron jobs.
	schedules expand.Evaluator
	shards    *shard.LiveMap
	// cpuPercent is the share of one core that checks may use, from 1 to 100.
	cpuPercent int
	wake       loop.Signal
	// progress counts the reads of all checks.
	progress atomic.Uint64

	// mu guards the remaining fields.
	mu     sync.Mutex
	closed bool
	// pending holds the checks without a result, and queue those of them that have not begun, oldest first.
	pending map[checkKey]*pendingCheck
	queue   []*pendingCheck
	// findings holds the result of each check, and order its keys, oldest first.
	findings map[checkKey]*clusterv1.VerificationResponse
	order    []checkKey
}

type checkKey struct {
	shard uint32
	id    string
}

// checkJob is the input of a check. It owns the snapshot rows, which must be closed exactly once.
type checkJob struct {
	request replica.Verify
	rows    store.Snapshot
}

// pendingCheck is a check that is queued or running.
type pendingCheck struct {
	checkJob
	// unpolled abandons the check. Every poll resets it.
	unpolled *time.Timer
	// cancel is set when the check begins.
	cancel context.CancelCauseFunc
}

// NewChecker returns an idle checker.
func NewChecker(logger *slog.Logger, schedules expand.Evaluator, shards *shard.LiveMap, cpuPercent int) *Checker {
	return &Checker{
		logger: logger, schedules: schedules, shards: shards, cpuPercent: cpuPercent, wake: loop.NewSignal(),
		pending: map[checkKey]*pendingCheck{}, findings: map[checkKey]*clusterv1.VerificationResponse{},
	}
}

// Enqueue queues a check and takes ownership of rows. It never blocks, because the replica loop calls it. If the queue is full or
// Run has returned, the check is recorded as failed. If a retry has committed the same command twice, the first one counts.
func (v *Checker) Enqueue(request replica.Verify, rows store.Snapshot) {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch key := (checkKey{request.Shard, request.ID}); {
	case v.pending[key] != nil || v.findings[key] != nil:
		v.release(rows)
	case v.closed || len(v.queue) == maxChecks:
		v.release(rows)
		v.fail(request, errTooManyChecks)
	default:
		c := &pendingCheck{checkJob: checkJob{request, rows}}
		c.unpolled = time.AfterFunc(abandonTimeout, func() { v.abandon(c) })
		v.pending[key], v.queue = c, append(v.queue, c)
		v.wake.Notify()
	}
}

// abandon stops a check, so that its snapshot no longer holds back compaction.
func (v *Checker) abandon(c *pendingCheck) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if i := slices.Index(v.queue, c); i >= 0 {
		v.queue = slices.Delete(v.queue, i, i+1)
		v.release(c.rows)
		v.fail(c.request, errAbandoned)
	} else if c.cancel != nil {
		c.cancel(errAbandoned)
	}
}

// Run performs queued checks until ctx ends.
func (v *Checker) Run(ctx context.Context) error {
	defer v.drop()
	for ctx.Err() == nil {
		if !v.runNext(ctx) {
			v.wake.Wait(ctx)
		}
	}
	return nil
}

// runNext performs the oldest queued check. It returns false if there is none.
func (v *Checker) runNext(ctx context.Context) bool {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c := v.begin(cancel)
	if c == nil {
		return false
	}
	found, err := v.check(ctx, c.checkJob)
	v.mu.Lock()
	defer v.mu.Unlock()
	if err != nil {
		v.fail(c.request, err)
	} else {
		v.keep(c.request, found)
	}
	return true
}

// begin removes the oldest check from the queue, or returns nil.
func (v *Checker) begin(cancel context.CancelCauseFunc) *pendingCheck {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.queue) == 0 {
		return nil
	}
	c := v.queue[0]
	v.queue, c.cancel = slices.Delete(v.queue, 0, 1), cancel
	return c
}

// drop rejects further checks and closes the snapshots of the queued ones. The engine cannot close while a snapshot is open.
func (v *Checker) drop() {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, c := range v.queue {
		v.release(c.rows)
		v.fail(c.request, errors.New("the node is stopping"))
	}
	v.closed, v.queue = true, nil
}

func (v *Checker) release(rows store.Snapshot) {
	if err := rows.Close(); err != nil {
		v.logger.Warn("close snapshot", "error", err)
	}
}

// fail stores an error as the result of a check. The verifier reports it. The caller holds mu.
func (v *Checker) fail(request replica.Verify, err error) {
	v.logger.Debug("verification failed", "shard", request.Shard, "error", err)
	v.keep(request, &clusterv1.VerificationResponse{
		State: clusterv1.VerificationState_VERIFICATION_STATE_FAILED, Reason: err.Error(), Index: request.Index,
	})
}

// keep stores a result, and evicts the oldest if there are too many. The caller holds mu.
func (v *Checker) keep(request replica.Verify, found *clusterv1.VerificationResponse) {
	key := checkKey{request.Shard, request.ID}
	if c := v.pending[key]; c != nil {
		c.unpolled.Stop()
		delete(v.pending, key)
	}
	v.order = append(v.order, key)
	v.findings[key] = found
	if len(v.order) > maxFindings {
		delete(v.findings, v.order[0])
		v.order = append(v.order[:0], v.order[1:]...)
	}
}

// result returns the result of a check. An unknown check is pending with index 0, because the replica may not have applied the
// Verify command yet.
func (v *Checker) result(shard uint32, id string) *clusterv1.VerificationResponse {
	v.mu.Lock()
	defer v.mu.Unlock()
	if found := v.findings[checkKey{shard, id}]; found != nil {
		return found
	}
	if c := v.pending[checkKey{shard, id}]; c != nil {
		c.unpolled.Reset(abandonTimeout)
		return &clusterv1.VerificationResponse{
			State: clusterv1.VerificationState_VERIFICATION_STATE_PENDING, Index: c.request.Index, Progress: v.progress.Load(),
		}
	}
	return &clusterv1.VerificationResponse{State: clusterv1.VerificationState_VERIFICATION_STATE_PENDING}
}

// check hashes and checks the rows, and closes them.
func (v *Checker) check(ctx context.Context, job checkJob) (found *clusterv1.VerificationResponse, err error) {
	defer func() { err = errors.Join(err, job.rows.Close()) }()
	request := job.request
	index, chain, err := replica.AppliedAt(job.rows, request.Shard)
	if err != nil {
		return nil, err
	}
	if index != request.Index || chain != request.Chain {
		return nil, fmt.Errorf("the snapshot is at log entry %d and does not match the requested entry %d", index, request.Index)
	}
	found = &clusterv1.VerificationResponse{
		State: clusterv1.VerificationState_VERIFICATION_STATE_DONE, Index: index, Chain: chain,
	}
	r := &slowReader{
		Reader: store.NewReader(job.rows, request.Shard), ctx: ctx, cpuPercent: v.cpuPercent, progress: &v.progress, began: time.Now(),
	}
	if split.IsCopyVerification(request.ID) {
		return v.checkCopy(ctx, request, slowSource{job.rows, r.step})
	}
	found.Digest, found.Rows = check.Digest(r)
	note := func(v check.Violation) {
		found.ViolationCount++
		if len(found.Violations) < maxViolations {
			found.Violations = append(found.Violations, &clusterv1.Violation{Rule: v.Rule, Key: v.Key, Detail: v.Detail})
		}
	}
	check.Shard(r, note)
	if found.ViolationCount == 0 { // otherwise the rows may not be decodable
		v.schedules.Check(r, request.Index, note)
	}
	if m := v.shards.Current(); !m.IsRetired(request.Shard) { // a parent's slots have passed to its children since the snapshot
		check.Slots(r, request.Shard, m.ShardOf, note)
	}
	if err := errors.Join(r.Err(), context.Cause(ctx)); err != nil {
		return nil, err
	}
	return found, nil
}

// slowReader throttles reads so that a check does not starve other work. Once its context ends, it returns no more rows.
type slowReader struct {
	*store.Reader
	ctx        context.Context
	cpuPercent int
	progress   *atomic.Uint64
	began      time.Time
	reads      int
}

// Get returns the value of a row.
func (r *slowReader) Get(key []byte) (value []byte, ok bool) {
	if !r.step() {
		return nil, false
	}
	return r.Reader.Get(key)
}

// Scan calls fn for the rows in [start, end) in key order until it returns false.
func (r *slowReader) Scan(start, end []byte, fn func(key, value []byte) bool) {
	if r.step() {
		r.Reader.Scan(start, end, func(key, value []byte) bool { return r.step() && fn(key, value) })
	}
}

// step counts one read and pauses if a batch is complete. It returns false when the context has ended.
func (r *slowReader) step() bool {
	r.progress.Add(1)
	if r.reads++; r.reads%checkRows != 0 {
		return r.ctx.Err() == nil
	}
	if pause := checkPause(time.Since(r.began), r.cpuPercent); pause > 0 && loop.Sleep(r.ctx, pause) != nil {
		return false
	}
	r.began = time.Now()
	return r.ctx.Err() == nil
}

// checkPause returns the pause after which a batch that took busy has used cpuPercent of a core.
func checkPause(busy time.Duration, cpuPercent int) time.Duration {
	return min(busy, maxCheckBatch) * time.Duration(100-cpuPercent) / time.Duration(cpuPercent)
}
