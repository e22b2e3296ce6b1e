// This worker uses only the API of the last release, so that the upgrade test can build it with the released SDK and with the current one.
// It prints the job and the name of each step whose function it calls.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
)

func main() {
	c, err := client.New(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if err := client.NewWorker(c, client.WorkerConfig{Queues: []string{os.Args[2]}, Concurrency: 2}, handle).Run(ctx); err != nil {
		log.Fatal(err)
	}
}

// handle relies on a suspension to stop the calls after it. The payload is "sequential", "parallel" or "child".
func handle(ctx context.Context, e *client.Execution) ([]byte, error) {
	step := func(ctx context.Context, name string) error {
		_, err := durable.Run(ctx, name, func(context.Context) (int, error) { return fmt.Println(e.JobID, name) })
		return err
	}
	remind := func(ctx context.Context) error {
		return errors.Join(durable.Sleep(ctx, "pause", 100*time.Millisecond), step(ctx, "remind"))
	}
	invoice := func(ctx context.Context) error {
		child, _ := durable.StartJob[struct{}](ctx, "child", client.Job{Queue: e.Queue, Payload: []byte("child")})
		_, err := child.Result(ctx)
		return errors.Join(err, step(ctx, "invoice"))
	}
	ship := func(ctx context.Context) error {
		_, _, err := durable.Wait[bool](ctx, "approved", 0)
		return errors.Join(err, step(ctx, "ship"))
	}
	var err error
	switch string(e.Payload) {
	case "child":
		return nil, nil
	case "parallel":
		err = errors.Join(step(ctx, "charge"), durable.Parallel(ctx, remind, invoice, ship))
	default:
		err = errors.Join(step(ctx, "charge"), remind(ctx), invoice(ctx), ship(ctx))
	}
	_, _, waitErr := durable.Wait[bool](ctx, "delivered", 0)
	return nil, errors.Join(err, waitErr, step(ctx, "close"))
}
