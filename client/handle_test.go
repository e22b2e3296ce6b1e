package client_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

type mail struct {
	To string `json:"to"`
}

type receipt struct {
	Sent string `json:"sent"`
}

func sendMail(_ context.Context, _ *client.Execution, m mail) (receipt, error) {
	return receipt{Sent: m.To}, nil
}

func TestHandleDecodesThePayloadAndEncodesTheResult(t *testing.T) {
	double := func(_ context.Context, _ *client.Execution, d *durationpb.Duration) (*durationpb.Duration, error) {
		return durationpb.New(2 * d.AsDuration()), nil
	}
	second, err := proto.Marshal(durationpb.New(time.Second))
	if err != nil {
		t.Fatal(err)
	}
	twoSeconds, err := proto.Marshal(durationpb.New(2 * time.Second))
	if err != nil {
		t.Fatal(err)
	}
	tests := []struct {
		name                 string
		handler              client.Handler
		payload, contentType string
		result               string
	}{
		{"a struct is JSON", client.Handle(sendMail), `{"to":"ada"}`, "", `{"sent":"ada"}`},
		{"whatever its content type", client.Handle(sendMail), `{"to":"ada"}`, "text/plain", `{"sent":"ada"}`},
		{"bytes are themselves", client.Handle(func(_ context.Context, _ *client.Execution, b []byte) ([]byte, error) { return b, nil }),
			"\x00\xff", "", "\x00\xff"},
		{"a message is protobuf's JSON", client.Handle(double), `"1s"`, "application/json", `"2s"`},
		{"or binary", client.Handle(double), string(second), "application/x-protobuf; x=y", string(twoSeconds)},
		{"no result", client.Handle(func(context.Context, *client.Execution, mail) (struct{}, error) { return struct{}{}, nil }),
			`{}`, "", ""},
		{"no payload", client.Handle(func(context.Context, *client.Execution, struct{}) (int, error) { return 1, nil }), "", "", "1"},
		{"a message as JSON", client.Handle(func(_ context.Context, _ *client.Execution, f *carillonv1.Failed) (string, error) {
			return f.GetError(), nil
		}), `{"error":"x"}`, "", `"x"`},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			result, err := test.handler(t.Context(), &client.Execution{Payload: []byte(test.payload), ContentType: test.contentType})
			if err != nil || string(result) != test.result {
				t.Errorf("result %q, error %v", result, err)
			}
		})
	}
}

func TestPayloadThatDoesNotDecodeIsADeadLetterThatSaysWhy(t *testing.T) {
	tests := map[string]struct {
		job  client.Job
		text string
	}{
		"json":     {client.Job{Payload: []byte(`{"to":7}`)}, "decode payload as client_test.mail: json: cannot unmarshal number"},
		"nothing":  {client.Job{}, "decode payload as client_test.mail: unexpected end of JSON input"},
		"protobuf": {client.Job{ContentType: "application/protobuf"}, "decode payload as client_test.mail: content type is application/protobuf"},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
				id := create(t, c, test.job)
				stop := work(t, c, client.WorkerConfig{}, client.Handle(sendMail))
				e := until(t, s, id, dead)
				stop()
				if !strings.HasPrefix(e.GetError(), test.text) || e.GetAttempt() != 1 {
					t.Errorf("attempt %d: %s", e.GetAttempt(), e.GetError())
				}
			})
		})
	}
}

func TestHandlersErrorIsTheAttempts(t *testing.T) {
	no := errors.New("no")
	h := client.Handle(func(context.Context, *client.Execution, mail) (receipt, error) { return receipt{}, no })
	if result, err := h(t.Context(), &client.Execution{Payload: []byte("{}")}); result != nil || !errors.Is(err, no) {
		t.Errorf("result %q, error %v", result, err)
	}
	h = client.Handle(func(context.Context, *client.Execution, mail) (chan int, error) { return make(chan int), nil })
	marker, err := h(t.Context(), &client.Execution{Payload: []byte("{}")})
	if _, read := client.ResultOf(&carillonv1.Execution{Result: marker}); err != nil || !errors.Is(read, client.ErrResultUnavailable) {
		t.Errorf("a result that is not JSON: the handler returned %v, and reading it %v", err, read)
	}
}

func TestMuxChoosesByTheHeader(t *testing.T) {
	say := func(text string) client.Handler {
		return func(context.Context, *client.Execution) ([]byte, error) { return []byte(text), nil }
	}
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		named := func(id, name string) client.Job {
			return client.Job{ID: id, Headers: map[string]string{client.HandlerHeader: name}}
		}
		welcome, other, unknown := create(t, c, named("a", "welcome")), create(t, c, client.Job{ID: "b"}), create(t, c, named("c", "later"))
		stop := work(t, c, client.WorkerConfig{}, client.Mux(map[string]client.Handler{"welcome": say("welcomed"), "": say("other")}))
		if e := until(t, s, welcome, succeeded); string(e.GetResult()) != "welcomed" {
			t.Errorf("result %q", e.GetResult())
		}
		if e := until(t, s, other, succeeded); string(e.GetResult()) != "other" {
			t.Errorf("result %q", e.GetResult())
		}
		if e := until(t, s, unknown, retrying); e.GetError() != `no handler is named "later" (the job's header "handler")` {
			t.Errorf("error %q", e.GetError())
		}
		stop()
	})
}

func TestCheckpointIsWhatThePreviousAttemptSaved(t *testing.T) {
	type state struct{ Done int }
	in(t, func(t *testing.T, s *faulty.Server, c *client.Client) {
		id := create(t, c, client.Job{ID: "a"})
		stop := work(t, c, client.WorkerConfig{}, client.Handle(
			func(_ context.Context, e *client.Execution, _ []byte) (state, error) {
				last, save, err := client.Checkpoint[state](e)
				if err != nil || last.Done == 3 {
					return last, err
				}
				if err := save(state{Done: last.Done + 1}); err != nil {
					return last, err
				}
				return last, client.SnoozeFor(time.Minute)
			}))
		if e := until(t, s, id, succeeded); string(e.GetResult()) != `{"Done":3}` {
			t.Errorf("result %s", e.GetResult())
		}
		stop()
	})
	if _, _, err := client.Checkpoint[state](&client.Execution{Progress: []byte("?")}); err == nil {
		t.Error("progress that is no JSON was taken")
	}
}
