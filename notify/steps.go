package notify

import (
	"context"
	"errors"
	"slices"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// selectSteps removes the events of workflow steps, because a run reports for its steps. If this notifier does not receive the run's
// events, it keeps a step's failures, and the success that ends them. The caller holds mu.
func (n *Notifier) selectSteps(ctx context.Context, events []*client.Event) (selected []*client.Event, err error) {
	if err := n.store.load(ctx, &n.incidents, reloadInterval); err != nil {
		return nil, err
	}
	// A fan-out has an event for each item, so the server is asked only about the first failure and the last success in a run.
	type stepOfRun struct {
		jobKey
		scheduled int64
	}
	stepOf := func(e *client.Event) stepOfRun { return stepOfRun{keyOf(e), e.GetScheduledTime().AsTime().UnixMilli()} }
	isFailing, isApart, last := map[jobKey]bool{}, map[stepOfRun]bool{}, map[stepOfRun]*client.Event{}
	for _, in := range n.incidents.List {
		if in.Step != "" && in.RecoveryID == "" {
			isFailing[in.key()] = true
		}
	}
	for _, e := range events {
		if e.GetStep() != "" {
			last[stepOf(e)] = e
		}
	}
	for _, e := range events {
		keep, isKnown := e.GetStep() == "", false
		switch {
		case e.GetType() == carillonv1.EventType_EVENT_TYPE_STEP_FAILED:
			if keep, isKnown = isApart[stepOf(e)]; !isKnown {
				keep, err = n.isApartFromRun(ctx, e)
			}
			isApart[stepOf(e)], isFailing[keyOf(e)] = keep, keep || isFailing[keyOf(e)]
		case e.GetType() == carillonv1.EventType_EVENT_TYPE_SUCCEEDED && isFailing[keyOf(e)] && last[stepOf(e)] == e:
			keep, err = n.hasStepSucceeded(ctx, e)
		}
		if err != nil {
			return nil, err
		}
		if keep {
			selected = append(selected, e)
		}
	}
	return selected, nil
}

func (n *Notifier) runOf(ctx context.Context, e *client.Event) (*carillonv1.ListStepsResponse, error) {
	return n.client.ListStepsPage(ctx, &carillonv1.ListStepsRequest{Id: e.GetExecutionId(), Step: e.GetStep(), FailedOnly: true, PageSize: 1})
}

// isApartFromRun reports whether the run of a step's event is outside this notifier's queue or grants.
func (n *Notifier) isApartFromRun(ctx context.Context, e *client.Event) (bool, error) {
	page, err := n.runOf(ctx, e)
	if isInaccessible(err) { // someone has purged a run that is not found, and so knows of it
		return errors.Is(err, client.ErrPermissionDenied), nil
	}
	queue := n.config.Filter.GetQueue()
	return queue != "" && page.GetRun().GetQueue() != queue, err
}

// hasStepSucceeded reports whether all items of an event's step have succeeded. Without access to the run, that is known only for a
// step without items.
func (n *Notifier) hasStepSucceeded(ctx context.Context, e *client.Event) (bool, error) {
	page, err := n.runOf(ctx, e)
	if !isInaccessible(err) {
		return slices.ContainsFunc(page.GetSteps(), func(s *carillonv1.StepStatus) bool {
			return s.GetName() == e.GetStep() && s.GetState() == carillonv1.StepState_STEP_STATE_SUCCEEDED
		}), err
	}
	step, err := n.client.GetExecution(ctx, &carillonv1.GetExecutionRequest{Id: e.GetExecutionId()})
	if isInaccessible(err) {
		return false, nil
	}
	return err == nil && step.Item == nil, err
}
