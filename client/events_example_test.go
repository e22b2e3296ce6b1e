package client_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// This consumer reports dead letters until it is interrupted. After a restart it
// continues from its checkpoint, so it also reports those that appeared in between.
func ExampleConsumer() {
	c, err := client.New("127.0.0.1:7070")
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	config := client.ConsumerConfig{
		Name: "dead-letters",
		Filter: &carillonv1.EventFilter{Types: []carillonv1.EventType{
			carillonv1.EventType_EVENT_TYPE_DEAD, carillonv1.EventType_EVENT_TYPE_POISONED,
		}},
	}
	consumer := client.NewConsumer(c, config, func(_ context.Context, events []*client.Event) error {
		for _, e := range events {
			fmt.Println(e.GetTenant(), e.GetJobId(), e.GetReason())
		}
		return nil
	})
	if err := consumer.Run(ctx); err != nil {
		log.Print(err)
	}
}
