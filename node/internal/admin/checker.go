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
	// maxChecks bounds the snapshots that wait to be looked at, each of which holds back compaction: those beyond it fail.
	maxChecks = 8
	// maxFindings is how many results are kept for who asked for them.
	maxFindings = 256
	// maxViolations is how many violations of a replica are told; all are counted.
	maxViolations = 20
	// After every checkRows rows read, the reader pauses for checkPause times as long as they took, maxCheckPause at most: what took
	// longer has waited for the machine or the disk meanwhile, and others had them.
	checkRows     = 1000
	checkPause    = 2
	maxCheckPause = 20 * time.Millisecond
)

// Checker looks at the rows of replicas on this node when a Verify command asks for it, one after the other and at a third
// of a core at most, and keeps what it found.
type Checker struct {
	logger *slog.Logger
	jobs   chan checkJob
	// schedules checks the horizons of cron jobs.
	schedules expand.Evaluator

	mu     sync.Mutex
	closed bool
	// findings by verification; order has their keys, oldest first. Guarded by mu.
	findings map[checkKey]*clusterv1.VerificationResponse
	order    []checkKey
}

type checkKey struct {
	shard uint32
	id    string
}

// checkJob is a look that was asked for. It owns rows.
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

// Enqueue takes a look over from the replicas' loop, and does not block.
func (v *Checker) Enqueue(request replica.Verify, rows store.Snapshot) {
	if !v.accept(checkJob{request, rows}) {
		v.fail(request, errors.Join(errors.New("too many verifications at once"), rows.Close()))
	}
}

// accept is false if too many wait, or nobody will look any more.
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

// Run looks until ctx ends.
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

// drop closes what nobody will look at any more: the engine cannot close before.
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

// keep keeps a result, and forgets the oldest if there are too many.
func (v *Checker) keep(request replica.Verify, found *clusterv1.VerificationResponse) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.put(request, found)
}

// put is keep with the lock held.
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

// result is what was found. One that is pending has an index once the replica has come to the entry.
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
		return nil, fmt.Errorf("the rows are those of entry %d and not of %d", index, request.Index)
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
	if found.ViolationCount == 0 { // else rows may not be readable
		v.schedules.Check(r, request.Index, note)
	}
	if err := errors.Join(r.Err(), ctx.Err()); err != nil {
		return nil, err
	}
	return found, nil
}

// slowReader reads a shard's rows at a pace that leaves the machine to others. When its context ends it finds nothing more.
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
