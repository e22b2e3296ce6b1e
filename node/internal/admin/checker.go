package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/replica"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// maxChecks limits the queued checks. Each holds a snapshot, which delays compaction, so further requests fail.
	maxChecks = 8
	// maxFindings is how many results are kept for verifiers to collect.
	maxFindings = 256
	// maxViolations is how many violations of a replica are reported in detail. All of them are counted.
	maxViolations = 20
	// After every checkRows rows, the reader pauses for checkPause times as long as reading them took. The pause is capped at
	// maxCheckPause, because a slower batch was waiting for the CPU or the disk and has already yielded to other work.
	checkRows     = 1000
	checkPause    = 2
	maxCheckPause = 20 * time.Millisecond
)

// Checker hashes the rows of this node's replicas and checks their invariants when they apply a Verify command. It keeps the
// results until a Verifier on any node collects them.
//
// The replica loop calls Enqueue. Run performs the checks one at a time, throttled to about a third of a core. The methods are
// safe for concurrent use.
type Checker struct {
	logger *slog.Logger
	jobs   chan checkJob
	// schedules checks the horizons of cron jobs.
	schedules expand.Evaluator

	mu     sync.Mutex
	closed bool
	// findings holds the result of each check, and order its keys, oldest first. They and closed are guarded by mu.
	findings map[checkKey]*clusterv1.VerificationResponse
	order    []checkKey
}

type checkKey struct {
	shard uint32
	id    string
}

// checkJob is a queued check. It owns the snapshot rows, which must be closed exactly once.
type checkJob struct {
	request replica.Verify
	rows    store.Snapshot
}

// NewChecker returns an idle checker.
func NewChecker(logger *slog.Logger, schedules expand.Evaluator) *Checker {
	return &Checker{
		logger: logger, schedules: schedules, jobs: make(chan checkJob, maxChecks), findings: map[checkKey]*clusterv1.VerificationResponse{},
	}
}

// Enqueue queues a check and takes ownership of rows. It never blocks, because the replica loop calls it. If the queue is full or
// Run has returned, the check is recorded as failed.
func (v *Checker) Enqueue(request replica.Verify, rows store.Snapshot) {
	if !v.accept(checkJob{request, rows}) {
		v.fail(request, errors.Join(errors.New("too many verifications at once"), rows.Close()))
	}
}

// accept queues a job. It returns false if the queue is full or Run has returned.
func (v *Checker) accept(job checkJob) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.closed {
		return false
	}
	select {
	case v.jobs <- job:
		v.put(job.request, &clusterv1.VerificationResponse{
			State: clusterv1.VerificationState_VERIFICATION_STATE_PENDING, Index: job.request.Index,
		})
		return true
	default:
		return false
	}
}

// Run performs queued checks until ctx ends.
func (v *Checker) Run(ctx context.Context) error {
	defer v.drop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case job := <-v.jobs:
			found, err := v.check(ctx, job)
			if err != nil {
				v.fail(job.request, err)
				continue
			}
			v.keep(job.request, found)
		}
	}
}

// drop rejects further checks and closes the snapshots of the queued ones. The engine cannot close while a snapshot is open.
func (v *Checker) drop() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.closed = true
	for {
		select {
		case job := <-v.jobs:
			if err := job.rows.Close(); err != nil {
				v.logger.Warn("close snapshot", "error", err)
			}
		default:
			return
		}
	}
}

func (v *Checker) fail(request replica.Verify, err error) {
	v.logger.Debug("verification failed", "shard", request.Shard, "error", err)
	v.keep(request, &clusterv1.VerificationResponse{
		State: clusterv1.VerificationState_VERIFICATION_STATE_FAILED, Reason: err.Error(), Index: request.Index,
	})
}

// keep stores a result, and evicts the oldest if there are too many.
func (v *Checker) keep(request replica.Verify, found *clusterv1.VerificationResponse) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.put(request, found)
}

// put is keep for callers that hold mu.
func (v *Checker) put(request replica.Verify, found *clusterv1.VerificationResponse) {
	key := checkKey{request.Shard, request.ID}
	if _, again := v.findings[key]; !again {
		v.order = append(v.order, key)
	}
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
	r := &slowReader{Reader: store.NewReader(job.rows, request.Shard), ctx: ctx, began: time.Now()}
	found.Digest, found.Rows = fsm.Digest(r)
	note := func(v fsm.Violation) {
		found.ViolationCount++
		if len(found.Violations) < maxViolations {
			found.Violations = append(found.Violations, &clusterv1.Violation{Rule: v.Rule, Key: v.Key, Detail: v.Detail})
		}
	}
	fsm.Check(r, note)
	if found.ViolationCount == 0 { // otherwise the rows may not be decodable
		v.schedules.Check(r, request.Index, note)
	}
	if err := errors.Join(r.Err(), ctx.Err()); err != nil {
		return nil, err
	}
	return found, nil
}

// slowReader throttles reads so that a check does not starve other work. Once its context ends, it returns no more rows.
type slowReader struct {
	*store.Reader
	ctx   context.Context
	began time.Time
	reads int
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
	r.Reader.Scan(start, end, func(key, value []byte) bool { return r.step() && fn(key, value) })
}

// step counts one row and pauses if a batch is complete. It returns false when the context has ended.
func (r *slowReader) step() bool {
	if r.reads++; r.reads%checkRows != 0 {
		return r.ctx.Err() == nil
	}
	if loop.Sleep(r.ctx, min(checkPause*time.Since(r.began), maxCheckPause)) != nil {
		return false
	}
	r.began = time.Now()
	return true
}
