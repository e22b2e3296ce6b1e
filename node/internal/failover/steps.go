package failover

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// pollEvery is how often a fenced node reads the others' reports, and retryEvery how often it repeats a step that has failed.
	pollEvery  = 100 * time.Millisecond
	retryEvery = 2 * time.Second
	// haltVariable names a step after which the node stands still, so that a test can kill it there.
	haltVariable = "CARILLON_TEST_FAILOVER_HALT"
)

// Run takes a fenced node through its attempt, and has it reopened at the end. Nothing else may write to engine. It returns only when
// ctx ends. A step that fails is reported to the operator and repeated.
func (p *Participant) Run(ctx context.Context, engine store.Engine) error {
	p.reached(ctx, "fenced")
	for ctx.Err() == nil {
		before := p.record()
		isFinished, err := p.step(ctx, engine, *before)
		pause, problem := pollEvery, ""
		switch {
		case isFinished:
			<-ctx.Done()
		case p.record() != before:
			pause = 0
		case err != nil && ctx.Err() == nil:
			p.cfg.Logger.Error("a step of the failover has failed; retrying", "error", err)
			pause, problem = retryEvery, err.Error()
		}
		p.mu.Lock()
		p.problem = problem
		p.mu.Unlock()
		_ = loop.Sleep(ctx, pause) // the loop's condition checks ctx
	}
	return ctx.Err()
}

// step takes the next step that the other participants allow, if any.
func (p *Participant) step(ctx context.Context, engine store.Engine, r Record) (isFinished bool, err error) {
	switch {
	case r.PointsMS == nil:
		inventory, err := ReadInventory(engine, nil)
		r.PointsMS = map[uint32]int64{}
		for _, replica := range inventory.Replicas {
			r.PointsMS[replica.Shard] = replica.PointMS
		}
		return false, p.saveAfter(ctx, err, r, "noted")
	case r.Stage == Fenced:
		r.Stage = Detached
		return false, p.saveAfter(ctx, detach(ctx, engine), r, "detached")
	case r.Plan == nil:
		if r.Plan, err = p.learnPlan(ctx, &r.Attempt); r.Plan == nil {
			return false, err
		}
		return false, p.saveAfter(ctx, nil, r, "chosen")
	case r.Stage == Detached:
		r.Stage = Promoted
		return false, p.saveAfter(ctx, promote(ctx, engine, r.Plan, r.shardsOf(p.cfg.Self.Store), r.ControlMS), r, "promoted")
	}
	if ok, err := p.mayFinish(ctx, &r.Attempt); !ok {
		return false, err
	}
	if err := rebuild(ctx, p.cfg, engine, &r); err != nil {
		return false, err
	}
	if p.reached(ctx, "rebuilt"); ctx.Err() != nil {
		return false, nil
	}
	err = p.finish(&r.Attempt)
	return err == nil, err
}

// saveAfter records the result of a step, unless that has failed.
func (p *Participant) saveAfter(ctx context.Context, err error, next Record, step string) error {
	if err == nil {
		err = p.save(next)
	}
	if err == nil {
		p.reached(ctx, step)
	}
	return err
}

func (p *Participant) reached(ctx context.Context, step string) {
	p.cfg.Logger.Info("failover: " + step)
	if os.Getenv(haltVariable) == step {
		<-ctx.Done()
	}
}

var errLostShards = errors.New("a replica has disappeared since the survey; start every node that is down, and then repeat the command " +
	"with --accept-lost-shards, which recreates a shard without its jobs if it has no other copy")

// learnPlan returns the builder's plan, or nil while there is none. The builder makes it once all reports are final.
func (p *Participant) learnPlan(ctx context.Context, a *Attempt) (*Plan, error) {
	if a.Builder.Store != p.cfg.Self.Store {
		if reports, _, _ := p.collect(ctx, []Node{a.Builder}); len(reports) == 1 && reports[0].Running.isOf(a) {
			return reports[0].Running.Plan, nil
		}
		return nil, nil
	}
	reports, ok := p.allReached(ctx, a, Detached)
	if !ok {
		return nil, nil
	}
	plan, err := Choose(reports)
	if err == nil && slices.ContainsFunc(plan.lost(), func(id uint32) bool { return !slices.Contains(a.Lost, id) }) {
		return nil, errLostShards
	}
	return plan, err
}

// mayFinish reports whether this node may leave the old history. The builder goes first, which commits the attempt.
func (p *Participant) mayFinish(ctx context.Context, a *Attempt) (bool, error) {
	if a.Builder.Store == p.cfg.Self.Store {
		reports, ok := p.allReached(ctx, a, Promoted)
		if !ok {
			return false, nil
		}
		err := p.requireLostHome(ctx, survey{region: p.cfg.Region, reports: reports}, remedyOnceFenced)
		return err == nil, err
	}
	p.collect(ctx, a.Nodes) // the handshake with a node that has finished calls PeerDiffers
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.isCommitted && p.running.isOf(a), nil
}

// allReached reports whether all participants have reached a stage, and the operator is still asking each of them for the attempt.
func (p *Participant) allReached(ctx context.Context, a *Attempt, stage Stage) ([]Report, bool) {
	reports, _, _ := p.collect(ctx, a.Nodes)
	isBehind := func(r Report) bool { return !r.Running.isOf(a) || r.Running.Stage < stage || !r.IsRequested }
	return reports, len(reports) == len(a.Nodes) && !slices.ContainsFunc(reports, isBehind)
}

// shardsOf returns the choices that a store carries out. The builder recreates the lost shards.
func (r *Record) shardsOf(store string) (choices []Choice) {
	for _, c := range r.Plan.Shards {
		if c.Store == store || c.Store == "" && store == r.Builder.Store {
			choices = append(choices, c)
		}
	}
	return choices
}
