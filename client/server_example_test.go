package client_test

import (
	"context"
	"log"
	"log/slog"

	"github.com/carillon-scheduler/carillon/node"
)

// exampleServer stands in for `carillon serve` in the examples, which have no testing.T for clienttest.Start.
type exampleServer struct {
	Addr  string
	Close func()
}

func startServer() exampleServer {
	ready, ended := make(chan string, 1), make(chan struct{})
	cfg := node.DefaultConfig()
	cfg.InMemory, cfg.Listen, cfg.Shards, cfg.Logger = true, "127.0.0.1:0", 1, slog.New(slog.DiscardHandler)
	cfg.Ready = func(r *node.Running) { ready <- r.Address }
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		defer close(ended)
		if err := node.Run(ctx, cfg); err != nil {
			log.Fatal(err)
		}
	}()
	return exampleServer{Addr: <-ready, Close: func() {
		stop()
		<-ended
	}}
}
