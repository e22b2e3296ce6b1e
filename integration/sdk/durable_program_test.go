//go:build sdks

package sdk

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
)

// script is the argument of the kind "script". Its handler performs the actions, and returns their non-empty values joined by spaces.
type script struct {
	Actions []action `json:"actions,omitempty"`
}

// action is a durable call, or something that a handler does between them.
type action struct {
	// Do is one of:
	//
	//	run       report "ran" and perform Actions, as a durable step
	//	sleep     sleep for Seconds
	//	wait      return the payload of the signal Name, or "timeout" after Seconds
	//	wait-any  return "SIGNAL=PAYLOAD" for the first of Signals
	//	start     start a child that performs Actions
	//	result    return the result of the latest child
	//	gather    return the result of each child, or "failed"
	//	first     return the name of the first child to end
	//	text      return Name, repeated Repeat times
	//	key       return the key of the enclosing durable step
	//	gate      report "waiting", and wait for the file Name even if interrupted
	//	fail      fail permanently
	Do      string   `json:"do"`
	Name    string   `json:"name"`
	Seconds int      `json:"seconds"`
	Repeat  int      `json:"repeat"`
	Signals []string `json:"signals,omitempty"`
	Actions []action `json:"actions,omitempty"`
	// Attempts, if set, are the only attempts whose code has the action.
	Attempts []uint32 `json:"attempts,omitempty"`
	// Swallow makes the handler catch whatever the action throws, and continue.
	Swallow bool `json:"swallow"`
}

var scriptKind = client.Kind[script, string]{Name: "script", Queue: queue}

// performer runs a script in the Go SDK's program.
type performer struct {
	attempt  uint32
	children []durable.Child[string]
}

func runScript(ctx context.Context, e *client.Execution, s script) (string, error) {
	return (&performer{attempt: e.Attempt}).performAll(ctx, s.Actions)
}

func (p *performer) performAll(ctx context.Context, actions []action) (string, error) {
	var values []string
	for _, a := range actions {
		if a.Attempts != nil && !slices.Contains(a.Attempts, p.attempt) {
			continue
		}
		if value, err := p.perform(ctx, a); err != nil && !a.Swallow {
			return "", err
		} else if err == nil && value != "" {
			values = append(values, value)
		}
	}
	return strings.Join(values, " "), nil
}

func (p *performer) perform(ctx context.Context, a action) (string, error) {
	switch duration := time.Duration(a.Seconds) * time.Second; a.Do {
	case "run":
		return durable.Run(ctx, a.Name, func(ctx context.Context) (string, error) {
			report(event{Type: "ran", Name: a.Name, Attempt: p.attempt})
			return p.performAll(ctx, a.Actions)
		})
	case "sleep":
		return "", durable.Sleep(ctx, a.Name, duration)
	case "wait":
		payload, _, err := durable.Wait[string](ctx, a.Name, duration)
		return cmp.Or(payload, "timeout"), err
	case "wait-any":
		signal, payload, err := durable.WaitAny[string](ctx, a.Name, 0, a.Signals...)
		return signal + "=" + payload, err
	case "start":
		child, err := durable.Start(ctx, a.Name, scriptKind, script{a.Actions}, client.Job{})
		p.children = append(p.children, child)
		return "", err
	case "result":
		return p.children[len(p.children)-1].Result(ctx)
	case "gather":
		outcomes, err := durable.Gather(ctx, p.children...)
		values := make([]string, len(outcomes))
		for i, outcome := range outcomes {
			if values[i] = outcome.Result; outcome.Err != nil {
				values[i] = "failed"
			}
		}
		return strings.Join(values, " "), err
	case "first":
		child, _, err := durable.First(ctx, a.Name, 0, p.children...)
		return child.Name, err
	case "text":
		return strings.Repeat(a.Name, a.Repeat), nil
	case "key":
		return durable.Key(ctx), nil
	case "gate":
		report(event{Type: "waiting", Name: a.Name, Attempt: p.attempt})
		return "", passGate(context.Background(), a.Name)
	}
	return "", client.NonRetryable(errors.New("broken"))
}
