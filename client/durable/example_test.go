package durable_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
	"github.com/carillon-scheduler/carillon/node"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var (
	Fulfil = client.Kind[string, string]{Name: "fulfil"}
	Ship   = client.Kind[string, string]{Name: "ship"}
)

func fulfil(ctx context.Context, _ *client.Execution, item string) (string, error) {
	_, err := durable.Run(ctx, "charge", func(context.Context) (int, error) {
		fmt.Println("charging for", item)
		return 1200, nil
	})
	if err != nil {
		return "", err
	}
	if approved, _, err := durable.Wait[bool](ctx, "approved", 24*time.Hour); err != nil || !approved {
		return "not approved", err
	}
	shipment, err := durable.Start(ctx, "ship", Ship, item, client.Job{})
	if err != nil {
		return "", err
	}
	return shipment.Result(ctx)
}

// An order is charged once, although its handler runs again after each wait. One worker
// slot is enough for the order and its child.
func Example() {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	c, err := client.New(serve(ctx, &running))
	check(err)
	defer c.Close()

	handlers := map[string]client.Handler{}
	Fulfil.Register(handlers, fulfil)
	Ship.Register(handlers, func(_ context.Context, _ *client.Execution, item string) (string, error) {
		return "shipped " + item, nil
	})
	order, err := Fulfil.Create(ctx, c, "a bell", client.Job{ID: "order-42"})
	check(err)

	working, stop := context.WithCancel(ctx)
	running.Go(func() {
		defer stop()
		_, err := c.SignalJob(ctx, &carillonv1.SignalJobRequest{Id: order.ID, Name: "approved", Payload: []byte("true")})
		check(err)
		fmt.Println(Fulfil.Wait(ctx, c, order))
	})
	check(client.NewWorker(c, client.WorkerConfig{Queues: []string{"default"}, Concurrency: 1}, client.Mux(handlers)).Run(working))
	// Output:
	// charging for a bell
	// shipped a bell <nil>
}

// serve runs a server until ctx ends, and returns its address. A test would use clienttest.Start.
func serve(ctx context.Context, running *sync.WaitGroup) string {
	address := make(chan string, 1)
	cfg := node.DefaultConfig()
	cfg.InMemory, cfg.Listen, cfg.Shards, cfg.Logger = true, "127.0.0.1:0", 1, slog.New(slog.DiscardHandler)
	cfg.Ready = func(n *node.Running) { address <- n.Address }
	running.Go(func() { check(node.Run(ctx, cfg)) })
	return <-address
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
