package failover

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// obstacleWait is how long an obstacle must last before the attempt may be replaced. A node that reopens is briefly unreachable.
const obstacleWait = 5 * time.Second

// Operator implements backend.FailoverOperator for the node of its Participant.
type Operator struct {
	Participant *Participant
	// ArchivePointMS returns the newest time that the continuous archive can restore. Errors: ErrNoArchive.
	ArchivePointMS func(context.Context) (int64, error)
}

// FailOver plans, begins or continues a failover.
func (o *Operator) FailOver(ctx context.Context, req *carillonv1.FailOverRequest) (*carillonv1.Failover, error) {
	p := o.Participant
	s, err := p.survey(ctx)
	if err != nil {
		return nil, err
	}
	if err := checkTarget(s, req.To); err != nil {
		return nil, err
	}
	current := cmp.Or(s.running(), s.finished())
	if current == nil {
		return o.begin(ctx, s, req)
	}
	if req.AcceptLostShards && s.isStuck() {
		if req.DryRun {
			return o.offerReplacement(ctx, s, req)
		}
		// Only a caller that has seen the replacement can name it, so one that merely polls never gives up a participant.
		if a, _, err := s.newAttempt(); err == nil && a.planID() == req.PlanId {
			return o.begin(ctx, s, req)
		}
	}
	if s.running() == nil || req.DryRun {
		return s.progress(), nil
	}
	// The old home may have returned since the attempt was last requested.
	isIdle := func(r Report) bool {
		return current.includes(r.Node.Store) && !(r.Running.isOf(&current.Attempt) && r.IsRequested)
	}
	if slices.ContainsFunc(s.reports, isIdle) {
		if err := p.requireLostHome(ctx, s, remedyOnceFenced); err != nil {
			return nil, err
		}
		fenceCall.callAll(context.WithoutCancel(ctx), p, current.Nodes, current.Attempt, p.fence) // the next survey shows the outcome
	}
	return s.progress(), nil
}

const remedyOnceFenced = "stop it to complete the failover, or empty the directories of the fenced nodes to keep it"

func refuse(format string, args ...any) error {
	return gateway.Refuse(result.FailedPrecondition, "", format, args...)
}

func checkTarget(s survey, to string) error {
	switch regions := s.regions(); {
	case regions.Home == "":
		return refuse("this node knows of no regions; a failover needs a standby that was set up with 'carillon region set'")
	case to != regions.Home && to != regions.Standby:
		return refuse("region %q is neither the home, %s, nor the standby", to, regions.Home)
	case to != s.region:
		return refuse("node %s is in region %s; send the command to a node in %s", s.own().Node.Name, s.region, to)
	case to == regions.Home && regions.Switchover == nil && s.running() == nil && s.finished() == nil:
		return refuse("%s is already the home", to)
	}
	return nil
}

// offerReplacement plans an attempt that replaces the current one, if that stays stuck.
func (o *Operator) offerReplacement(ctx context.Context, s survey, req *carillonv1.FailOverRequest) (_ *carillonv1.Failover, err error) {
	for began := time.Now(); time.Since(began) < obstacleWait; {
		if err := loop.Sleep(ctx, obstacleWait/10); err != nil {
			return nil, err
		}
		if s, err = o.Participant.survey(ctx); err != nil {
			return nil, err
		}
		if !s.isStuck() {
			return s.progress(), nil
		}
	}
	return o.begin(ctx, s, req)
}

// begin checks that a new attempt is allowed and, unless this is a dry run, fences its nodes.
func (o *Operator) begin(ctx context.Context, s survey, req *carillonv1.FailOverRequest) (*carillonv1.Failover, error) {
	p := o.Participant
	if err := p.requireLostHome(ctx, s, "nothing was changed; use 'carillon region switchover', or stop the old home's nodes first"); err != nil {
		return nil, err
	}
	a, plan, err := s.newAttempt()
	if err != nil {
		return nil, refuse("%v", err)
	}
	if req.PlanId != "" && req.PlanId != a.planID() {
		return nil, refuse("the plan has changed since the dry run: nodes %v would take part, and shards %v would be lost; "+
			"nothing was changed; repeat the command to review the new plan", namesOf(a.Nodes), a.Lost)
	}
	a.ID, a.ClusterID, a.Actor = strings.ToLower(rand.Text()), p.cfg.Dir.Ident().ClusterID, backend.Actor(ctx)
	res := describeAttempt(&a, plan, carillonv1.Failover_PHASE_PLANNED)
	if len(a.Lost) > 0 && !req.AcceptLostShards {
		res.Message = fmt.Sprintf("shards %v have no copy on the reachable nodes of %s; start its other nodes, "+
			"or pass --accept-lost-shards to recreate those shards without their jobs", a.Lost, a.To)
		if req.OldHomeStopped { // a dry run without it only asks what would be lost
			return nil, refuse("%s; nothing was changed", res.Message)
		}
	}
	if req.DryRun {
		o.compareWithArchive(ctx, s.own().Inventory, res)
		return res, nil
	}
	// Of two simultaneous attempts, the first node accepts one. The other then changes nothing, and its caller continues the winner.
	ctx = context.WithoutCancel(ctx)
	if first := fenceCall.callAll(ctx, p, a.Nodes[:1], a, p.fence)[0]; first.err != nil {
		return nil, &shard.Unavailable{Reason: fmt.Sprintf("cannot fence node %s: %v", first.node.Name, first.err), Ambiguous: true}
	}
	fenceCall.callAll(ctx, p, a.Nodes[1:], a, p.fence) // the next call repeats those that fail
	res.Phase = carillonv1.Failover_PHASE_FENCING
	return res, nil
}

// requireLostHome refuses, with the remedy, if any node of the region finds that the cluster or the other region still works.
func (p *Participant) requireLostHome(ctx context.Context, s survey, remedy string) error {
	for _, r := range s.reports {
		if r.Health.isComplete() {
			return refuse("a working home is reachable: %s is in contact with the control plane and a leader of every shard; %s", r.Node.Name, remedy)
		}
	}
	for _, found := range findHomeCall.callAll(ctx, p, s.reached(), s.oldHome(), p.findHome) {
		if found.err != nil {
			return &shard.Unavailable{Reason: fmt.Sprintf("node %s has stopped responding: %v", found.node.Name, found.err), RetryAfter: time.Second}
		}
		if found.res != "" {
			return refuse("a working home is reachable: %s; %s", found.res, remedy)
		}
	}
	return ctx.Err()
}

// isStuck reports whether there is an incomplete attempt with an obstacle, which the reachable nodes may replace.
func (s survey) isStuck() bool {
	current := cmp.Or(s.running(), s.finished())
	return current != nil && s.phase() != carillonv1.Failover_PHASE_DONE && s.obstacle(&current.Attempt) != "" &&
		len(current.namesAmong(s.apart)) == 0
}

// phase returns that of the running attempt, or else of the finished one.
func (s survey) phase() carillonv1.Failover_Phase {
	running := s.running()
	switch {
	case running == nil && s.own().Health.isComplete():
		return carillonv1.Failover_PHASE_DONE
	case running == nil:
		return carillonv1.Failover_PHASE_REBUILDING
	case running.Plan == nil:
		return carillonv1.Failover_PHASE_FENCING
	case slices.ContainsFunc(s.reports, func(r Report) bool { return r.Running.isOf(&running.Attempt) && r.Running.Stage < Promoted }):
		return carillonv1.Failover_PHASE_PROMOTING
	}
	return carillonv1.Failover_PHASE_REBUILDING
}

// progress describes the running attempt, or else the finished one. It lists the shards once their replicas have been chosen.
func (s survey) progress() *carillonv1.Failover {
	current := cmp.Or(s.running(), s.finished(), &Record{})
	res := describeAttempt(&current.Attempt, cmp.Or(current.Plan, &Plan{}), s.phase())
	if res.Phase != carillonv1.Failover_PHASE_DONE {
		res.Message = s.obstacle(&current.Attempt)
	}
	return res
}

func describeAttempt(a *Attempt, plan *Plan, phase carillonv1.Failover_Phase) *carillonv1.Failover {
	res := &carillonv1.Failover{
		From: a.From, To: a.To, Epoch: a.Epoch, Phase: phase, Nodes: namesOf(a.Nodes), AbandonedNodes: a.Abandoned,
		RecoveryPoint: timestamp(plan.pointMS()), ControlTime: timestamp(a.ControlMS), PlanId: a.planID(),
	}
	for _, c := range plan.Shards {
		res.Shards = append(res.Shards, &carillonv1.ShardLoss{
			Shard: c.Shard, Node: a.nameOf(c.Store), LastIndex: c.Index, RecoveryPoint: timestamp(c.PointMS),
		})
	}
	return res
}

func timestamp(ms int64) *timestamppb.Timestamp {
	if ms == 0 {
		return nil
	}
	return timestamppb.New(time.UnixMilli(ms))
}
