package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/route"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Verifier implements backend.Verifier. It proposes a Verify command, so that every replica of a shard takes a snapshot at the same
// log index. It then polls the Checker on each voter and reachable standby, and compares the results. If they are clean, it checks the
// rules that span shards. Every result goes into the History. Its methods are safe for concurrent use.
type Verifier struct {
	Local    *hosted.Shards
	Checker  *Checker
	Cross    *CrossChecker
	History  *History
	Proposer shard.Proposer
	Router   *route.Router
	Status   backend.StatusReporter
	Logger   *slog.Logger
	// IsStandby reports whether a shard has a standby on a store.
	IsStandby func(shard uint32, store string) bool

	runs, problems atomic.Uint64
}

// Counts returns how many verifications this node has requested, and how many problems they found.
func (vf *Verifier) Counts() (runs, problems uint64) { return vf.runs.Load(), vf.problems.Load() }

const (
	// verifyConcurrency is how many shards of one call are verified at a time.
	verifyConcurrency = 2
	// verifyAttempts limits the attempts per shard. An attempt can miss a replica because the leader changes or a raft snapshot
	// replaces the rows.
	verifyAttempts = 2
	// verifyRetryPause is the pause before a repeated attempt.
	verifyRetryPause = time.Second
	// minPollInterval and maxPollInterval bound the exponential backoff between requests for a replica's result.
	minPollInterval = 10 * time.Millisecond
	maxPollInterval = time.Second
	// A node may fail to respond for a tenth of the time that its check has taken so far, within these bounds. A brief outage then
	// does not waste a long check.
	minUnreachableTimeout = 2 * time.Second
	maxUnreachableTimeout = 20 * time.Second
	// catchUpTimeout is how long a replica may take to apply the Verify command, and stallTimeout how long its node may then go
	// without reading rows.
	catchUpTimeout = 30 * time.Second
	stallTimeout   = 10 * time.Minute
)

// VerifyShards verifies shards, all if none is named, and returns a report for each in order of id. It implements backend.Verifier.
// A shard that has been split is replaced by its descendants, because a caller cannot know that one is about to split.
func (vf *Verifier) VerifyShards(ctx context.Context, shards []uint32) ([]backend.ShardVerification, error) {
	return shard.WithMap(vf.Local.Map, func(m *shard.Map) ([]backend.ShardVerification, error) { return vf.verifyIn(ctx, m, shards) })
}

// verifyIn is VerifyShards for one version of the map.
func (vf *Verifier) verifyIn(ctx context.Context, m *shard.Map, shards []uint32) ([]backend.ShardVerification, error) {
	if len(shards) == 0 {
		shards = m.Shards()
	}
	var current []uint32
	for _, id := range shards {
		holders := m.Descendants(id)
		if len(holders) == 0 {
			return nil, gateway.Refuse(result.NotFound, "shards", "there is no shard %d", id)
		}
		current = append(current, holders...)
	}
	current = slices.Compact(slices.Sorted(slices.Values(current)))
	voters := vf.newVoterCache()
	return shard.Gather(ctx, current, verifyConcurrency, func(ctx context.Context, id uint32) (backend.ShardVerification, error) {
		return vf.verifyShard(ctx, voters, id)
	})
}

func (vf *Verifier) newVoterCache() *voterCache {
	return &voterCache{describe: vf.Status.Cluster, isStandby: vf.IsStandby}
}

// verifyShard verifies one shard, and retries if that may complete an incomplete result. Problems of the shard go into the report;
// an error means that ctx ended, the shard has been split or this node failed.
func (vf *Verifier) verifyShard(ctx context.Context, cache *voterCache, id uint32) (report backend.ShardVerification, err error) {
	began := time.Now()
	for attempt := range verifyAttempts {
		if attempt > 0 && loop.Sleep(ctx, verifyRetryPause) != nil {
			break
		}
		voters, standbys, err := cache.of(ctx, id)
		if err != nil {
			return report, err
		}
		var retry bool
		if report, retry = vf.verifyOnce(ctx, id, voters, standbys); !retry {
			break
		}
	}
	if report.Result == backend.VerifyOK {
		vf.checkAcrossShards(ctx, &report)
	}
	if err := ctx.Err(); err != nil {
		return report, err
	}
	if s, isRetired := vf.Local.Map.Current().SplitOf(id); isRetired {
		return report, &shard.Retired{Shard: id, Version: s.Version}
	}
	vf.note(ctx, &report, time.Since(began))
	return report, nil
}

// verifyOnce makes one attempt, without waiting for unreachable voters. retry is set if the result is incomplete for a reason
// other than unreachable voters. A standby that does not finish its check is left out of the report.
func (vf *Verifier) verifyOnce(ctx context.Context, shardID uint32, voters, standbys []voter) (report backend.ShardVerification, retry bool) {
	report = backend.ShardVerification{Shard: shardID, Replicas: unreachableReplicas(voters)}
	reachable := slices.DeleteFunc(slices.Clone(voters), func(v voter) bool { return v.unreachable })
	giveUp := func(problem string) {
		judge(&report)
		report.Result, report.Problems = backend.VerifyIncomplete, append(report.Problems, problem)
	}
	switch {
	case len(voters) == 0:
		giveUp("the shard's replicas are unknown: no node that has one responds")
		return report, true
	case len(reachable) <= len(voters)/2:
		giveUp("no replica was verified: a majority of them must be reachable")
		return report, false
	}
	id := rand.Text()
	res, err := vf.Proposer.Do(ctx, shardID, &storagev1.Command{RequestId: id, Verify: &storagev1.Verify{Id: id}})
	if err == nil && res.Refusal != nil {
		err = errors.New(res.Refusal.Message)
	}
	if err != nil {
		giveUp("the verify command could not be committed: " + err.Error())
		return report, true
	}
	found := shard.All(ctx, slices.Concat(reachable, standbys), func(ctx context.Context, v voter) backend.ReplicaVerification {
		return awaitFindings(ctx, v.node, func() (*clusterv1.VerificationResponse, error) { return vf.findings(ctx, v.store, shardID, id) })
	})
	found, ofStandbys := found[:len(reachable)], found[len(reachable):]
	report.Replicas = append(report.Replicas, found...)
	for _, r := range ofStandbys {
		if r.Done {
			report.Replicas = append(report.Replicas, r)
		} else {
			vf.Logger.Warn("a standby was not verified", "shard", shardID, "node", r.Node, "reason", r.Reason)
		}
	}
	slices.SortFunc(report.Replicas, func(a, b backend.ReplicaVerification) int { return cmp.Compare(a.Node, b.Node) })
	judge(&report)
	missing := slices.ContainsFunc(found, func(r backend.ReplicaVerification) bool { return !r.Done })
	return report, missing && report.Result == backend.VerifyIncomplete
}

// checkAcrossShards adds the violations of the rules that span shards to a clean report.
func (vf *Verifier) checkAcrossShards(ctx context.Context, report *backend.ShardVerification) {
	violations, err := vf.Cross.Check(ctx, report.Shard)
	if len(violations) > 0 {
		report.Result, report.ClusterViolations = backend.VerifyWrong, violations[:min(len(violations), maxViolations)]
		report.Problems = append(report.Problems, fmt.Sprintf("%d violations across shards, the first: %s", len(violations), violations[0]))
	}
	if err != nil {
		report.Result = max(report.Result, backend.VerifyIncomplete)
		report.Problems = append(report.Problems, "the checks across shards did not finish: "+err.Error())
	}
}

// awaitFindings polls a node until its check has finished, or has stopped making progress.
func awaitFindings(ctx context.Context, node string, poll func() (*clusterv1.VerificationResponse, error)) backend.ReplicaVerification {
	began := time.Now()
	lastSeen, deadline := began, began.Add(catchUpTimeout)
	var last *clusterv1.VerificationResponse // the last response that showed the check as pending
	for wait := minPollInterval; ; wait = min(2*wait, maxPollInterval) {
		found, err := poll()
		reason := ""
		switch {
		case err != nil:
			reason = err.Error()
		case found.State == clusterv1.VerificationState_VERIFICATION_STATE_DONE:
			return replicaVerification(node, found)
		case found.State == clusterv1.VerificationState_VERIFICATION_STATE_FAILED:
			return backend.ReplicaVerification{Node: node, Reason: found.Reason}
		case found.State == clusterv1.VerificationState_VERIFICATION_STATE_NO_REPLICA:
			reason = "the node has no replica of the shard"
		case found.Index == 0 && last != nil:
			return backend.ReplicaVerification{Node: node, Reason: "the node restarted during its check"}
		case found.Index == 0:
			lastSeen, reason = time.Now(), "it has not applied the verify command yet"
		default:
			if last == nil || found.Progress != last.Progress {
				deadline = time.Now().Add(stallTimeout)
			}
			last, lastSeen, reason = found, time.Now(), fmt.Sprintf("its check has reported no progress for %v", stallTimeout)
		}
		unreachableTimeout := min(max(lastSeen.Sub(began)/10, minUnreachableTimeout), maxUnreachableTimeout)
		if time.Since(lastSeen) > unreachableTimeout || time.Now().After(deadline) || loop.Sleep(ctx, wait) != nil {
			return backend.ReplicaVerification{Node: node, Reason: reason}
		}
	}
}

// findings requests the result of a check from a store's node, which may be this one.
func (vf *Verifier) findings(ctx context.Context, store string, shard uint32, id string) (*clusterv1.VerificationResponse, error) {
	if store == vf.Local.Store {
		return vf.Verification(ctx, &clusterv1.VerificationRequest{Shard: shard, Id: id})
	}
	return vf.Router.Verification(ctx, store, shard, id)
}

func replicaVerification(node string, found *clusterv1.VerificationResponse) backend.ReplicaVerification {
	r := backend.ReplicaVerification{
		Node: node, Done: true, Index: found.Index, Chain: found.Chain, Digest: found.Digest, Rows: found.Rows,
		ViolationCount: found.ViolationCount,
	}
	for _, v := range found.Violations {
		r.Violations = append(r.Violations, check.Violation{Rule: v.Rule, Key: v.Key, Detail: v.Detail})
	}
	return r
}

// judge compares the results of a shard's replicas, and sets the report's result, index and problems.
func judge(report *backend.ShardVerification) {
	report.Result = backend.VerifyOK
	wrong := func(problem string) {
		report.Result = backend.VerifyWrong
		report.Problems = append(report.Problems, problem)
	}
	var done []backend.ReplicaVerification
	for _, r := range report.Replicas {
		if r.Done {
			done = append(done, r)
			continue
		}
		report.Result = backend.VerifyIncomplete
		report.Problems = append(report.Problems, fmt.Sprintf("the replica on %s was not verified: %s", r.Node, r.Reason))
	}
	if len(done) == 0 {
		return
	}
	report.Index = done[0].Index
	for _, what := range []struct {
		name string
		of   func(backend.ReplicaVerification) string
	}{
		{"applied entries", func(r backend.ReplicaVerification) string { return fmt.Sprint(r.Index) }},
		{"hash chains", func(r backend.ReplicaVerification) string { return fmt.Sprintf("%016x", r.Chain) }},
		{"rows", func(r backend.ReplicaVerification) string { return fmt.Sprintf("%016x (%d)", r.Digest, r.Rows) }},
	} {
		if groups := groupsBy(done, what.of); len(groups) > 1 {
			wrong(fmt.Sprintf("replicas have different %s: %s", what.name, strings.Join(groups, "; ")))
		}
	}
	for _, r := range done {
		switch { // a node of another version may report a count without details
		case len(r.Violations) > 0:
			wrong(fmt.Sprintf("%d invariant violations on %s, the first: %s", r.ViolationCount, r.Node, r.Violations[0]))
		case r.ViolationCount > 0:
			wrong(fmt.Sprintf("%d invariant violations on %s", r.ViolationCount, r.Node))
		}
	}
}

// groupsBy groups replicas by a value, and formats each group as "n1, n3: value".
func groupsBy(replicas []backend.ReplicaVerification, of func(backend.ReplicaVerification) string) (groups []string) {
	var values []string
	nodes := map[string][]string{}
	for _, r := range replicas {
		value := of(r)
		if nodes[value] == nil {
			values = append(values, value)
		}
		nodes[value] = append(nodes[value], r.Node)
	}
	for _, value := range values {
		groups = append(groups, strings.Join(nodes[value], ", ")+": "+value)
	}
	return groups
}

// note counts, logs and records a verification.
func (vf *Verifier) note(ctx context.Context, report *backend.ShardVerification, took time.Duration) {
	vf.runs.Add(1)
	switch report.Result {
	case backend.VerifyWrong:
		vf.problems.Add(uint64(len(report.Problems)))
		vf.Logger.Error("shard verification found problems", "shard", report.Shard, "index", report.Index, "problems", report.Problems)
	case backend.VerifyIncomplete:
		vf.Logger.Warn("shard verification is incomplete", "shard", report.Shard, "problems", report.Problems)
	case backend.VerifyOK:
	}
	vf.History.note(ctx, report.Shard, outcomeOf(report, took))
}

// Run verifies the shards that this node leads, one at a time as they fall due, until ctx ends.
func (vf *Verifier) Run(ctx context.Context) error {
	vf.History.verifyPeriodically(ctx, func(id uint32) {
		if _, err := vf.verifyShard(ctx, vf.newVoterCache(), id); err != nil && !shard.IsRetired(err) && ctx.Err() == nil {
			vf.note(ctx, &backend.ShardVerification{Shard: id, Result: backend.VerifyIncomplete, Problems: []string{err.Error()}}, 0)
		}
	})
	return nil
}

// Verification returns the result of a check on this node's replica of a shard.
func (vf *Verifier) Verification(_ context.Context, req *clusterv1.VerificationRequest) (*clusterv1.VerificationResponse, error) {
	if _, ok := vf.Local.Host.StatusOf(req.Shard); !ok {
		return &clusterv1.VerificationResponse{State: clusterv1.VerificationState_VERIFICATION_STATE_NO_REPLICA}, nil
	}
	return vf.Checker.result(req.Shard, req.Id), nil
}
