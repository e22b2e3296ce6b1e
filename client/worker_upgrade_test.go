package client_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var oldHandler = client.Handle(func(context.Context, *client.Execution, struct{ To string }) (struct{}, error) {
	return struct{}{}, nil
})

func TestAnUnknownFieldWaitsForANewerWorker(t *testing.T) {
	const dead = carillonv1.ExecutionState_EXECUTION_STATE_DEAD
	s := clienttest.Start(t)
	logger, logged := countingLogger()
	ids := map[string]string{}
	for queue, config := range map[string]client.WorkerConfig{
		"impatient": {WaitForUpgrade: -1}, "waiting": {WaitForUpgrade: 5 * time.Second},
	} {
		config.Queues, config.Logger = []string{queue}, logger
		ids[queue] = create(t, s.Client(), client.Job{Queue: queue, Payload: []byte(`{"To": "ada", "Cc": "grace"}`)})
		s.Work(config, oldHandler)
	}
	expect := func(queue string, want carillonv1.ExecutionState) {
		t.Helper()
		if e := readExecution(t, s.Client(), ids[queue]); e.GetState() != want {
			t.Errorf("the %s worker left %v, want %s", queue, e, want)
		}
	}
	s.Advance(4 * time.Second)
	expect("impatient", dead)
	expect("waiting", retrying)
	s.Advance(2 * time.Second)
	expect("waiting", dead)
	if logged("waits for a newer worker") == 0 {
		t.Error("a warning is missing")
	}
}

func TestAnUnknownFieldOfAMessageKeepsItsHandlerFromRunning(t *testing.T) {
	handler := client.Handle(func(context.Context, *client.Execution, *carillonv1.JobSpec) (struct{}, error) {
		return struct{}{}, nil
	})
	newer := &carillonv1.JobSpec{Retry: &carillonv1.RetryPolicy{}}
	newer.Retry.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 999, protowire.VarintType), 1))
	binary, err := proto.Marshal(newer)
	if err != nil {
		t.Fatal(err)
	}
	for want, e := range map[string]*client.Execution{
		`unknown field "dryRun"`: {Payload: []byte(`{"retry": {"dryRun": true}}`)},
		"unknown field 999":      {Payload: binary, ContentType: "application/protobuf"},
	} {
		if _, err := handler(t.Context(), e); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestWaitForUpgradeIsAtMostSevenDays(t *testing.T) {
	c, err := client.New("127.0.0.1:1")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for wait, isValid := range map[time.Duration]bool{7 * 24 * time.Hour: true, 7*24*time.Hour + 1: false} {
		config := client.WorkerConfig{Queues: []string{"q"}, WaitForUpgrade: wait}
		if err := client.NewWorker(c, config, oldHandler).Validate(); (err == nil) != isValid {
			t.Errorf("%s: %v", wait, err)
		}
	}
}
