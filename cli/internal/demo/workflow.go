package demo

import (
	"context"
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/cli/internal/executions"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// billingSteps lists customers, charges each of them, and then reports or raises an alert.
func billingSteps() []client.Step {
	return []client.Step{
		{Name: "list"},
		{Name: "charge", After: []string{"list"}, ForEach: "list"},
		{Name: "report", After: []string{"charge"}, PayloadFrom: []string{"charge"}},
		{Name: "alert", After: []string{"report"}, When: client.WhenFailed},
	}
}

func billingHandler() client.Handler {
	return client.Mux(map[string]client.Handler{
		"list": client.Handle(func(context.Context, *client.Execution, struct{}) ([]string, error) {
			return []string{"Ada", "Bob", "Eve"}, nil
		}),
		"charge": client.Handle(func(_ context.Context, _ *client.Execution, customer string) (string, error) {
			return "charged " + customer, nil
		}),
		"report": client.Handle(func(_ context.Context, _ *client.Execution, charges struct{ Count int }) (string, error) {
			return fmt.Sprintf("charged %d customers", charges.Count), nil
		}),
	})
}

// workflow runs billingSteps and prints what became of each step.
func (d *demonstration) workflow(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, demoTimeout)
	worker := client.NewWorker(d.api, client.WorkerConfig{Queues: []string{"demo"}, Name: "demo-worker"}, billingHandler())
	stopped := make(chan error, 1)
	go func() { stopped <- worker.Run(ctx) }()
	defer func() {
		cancel()
		err = errors.Join(err, <-stopped)
	}()
	fmt.Fprintln(d.out, "\nWorkflow billing: list the customers, charge each one, then report; alert only if a step fails")
	_, run, err := d.api.CreateAndWait(ctx, client.Job{ID: "billing", Queue: "demo", Steps: billingSteps()}.Request())
	if err != nil {
		return fmt.Errorf("run the workflow: %w", err)
	}
	steps, err := d.api.ListStepsPage(ctx, &carillonv1.ListStepsRequest{Id: run.GetId()})
	if err != nil {
		return fmt.Errorf("list the workflow's steps: %w", err)
	}
	return d.table(append(executions.StepRows(steps), []string{"Result: " + string(run.GetResult())}))
}
