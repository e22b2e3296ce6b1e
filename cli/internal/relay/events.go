package relay

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/client"
)

// EventHandler returns a handler that posts each batch of the named consumer as the JSON
// object {"consumer": name, "events": [...]}. Only a 2xx status accepts a batch. Any
// other outcome is an error, so that the consumer delivers the batch again; there are no
// dead letters for events. The handler waits while the circuit breaker is open, and must
// not be called concurrently.
func (r *Relay) EventHandler(consumer string) client.EventHandler {
	return func(ctx context.Context, events []*client.Event) error {
		id, body, err := encodeBatch(consumer, events)
		if err != nil {
			return client.NonRetryable(err)
		}
		if r.breaker.gate(ctx, 1) == 0 {
			return ctx.Err()
		}
		done, _, err := r.breaker.allow()
		if err != nil {
			return err
		}
		began := time.Now()
		a := r.post(ctx, id, http.Header{"Content-Type": {"application/json"}, "User-Agent": {"carillon-relay"}}, body)
		accepted := a.status >= 200 && a.status < 300
		if accepted {
			a.err = nil // the response body is not needed
		}
		verdict := r.judge(ctx, a)
		done(verdict)
		r.recordHealth(a, verdict)
		took := time.Since(began)
		r.metrics.observe(a, took)
		if !accepted {
			return client.RetryAfter(batchError(a), a.retryAfter)
		}
		r.config.Logger.Info("delivered", "batch", id, "events", len(events), "status", a.status, "took", took.Round(time.Millisecond))
		return nil
	}
}

// encodeBatch returns the message id and the body of a request. The id depends only on
// the consumer and the events' ids, so it stays the same when a batch is sent again.
func encodeBatch(consumer string, events []*client.Event) (id string, body []byte, err error) {
	hash := sha256.New()
	fmt.Fprintln(hash, consumer)
	encoded := make([]json.RawMessage, len(events))
	for i, e := range events {
		fmt.Fprintln(hash, e.GetId())
		if encoded[i], err = protojson.Marshal(e); err != nil {
			return "", nil, fmt.Errorf("encode event %s: %w", e.GetId(), err)
		}
	}
	body, err = json.Marshal(map[string]any{"consumer": consumer, "events": encoded})
	return fmt.Sprintf("batch_%x", hash.Sum(nil)[:16]), body, err
}

// batchError describes a response that did not accept a batch.
func batchError(a response) error {
	switch {
	case a.err != nil:
		return a.err
	case a.status < http.StatusBadRequest:
		return fmt.Errorf("%s: redirect to %q is not followed", a.text, a.location)
	case a.status == http.StatusRequestEntityTooLarge:
		return errors.New(a.text + ": use a smaller batch size")
	}
	return errors.New(a.text + bodyExcerpt(a.body))
}
