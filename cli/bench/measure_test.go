package bench

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
)

// virtualWaits are the waits of a run on synctest's clock.
var virtualWaits = waits{lead: time.Second, stall: 3 * time.Second, settle: 50 * time.Millisecond,
	calm: 10 * time.Millisecond, peakUnit: 50 * time.Millisecond}

// realWaits are the waits of a run in real time. A run fails if it exceeds lead or stall, so they allow for a busy machine.
var realWaits = waits{lead: 5 * time.Second, stall: time.Minute, settle: 50 * time.Millisecond,
	calm: 10 * time.Millisecond, firing: 5 * time.Second, idle: 10 * time.Millisecond}

// fewJobs is the size of a run in real time. A larger run waits up to 30 times as long as its warm-up took.
const fewJobs = 3

// measure runs c, by default in real time, and returns its results and the error of Run.
func measure(t *testing.T, c Config) ([]Result, error) {
	t.Helper()
	c.JSON, c.waits = true, cmp.Or(c.waits, &realWaits)
	var out bytes.Buffer
	err := Run(t.Context(), c, &out)
	var results []Result
	for d := json.NewDecoder(&out); d.More(); {
		var r Result
		if err := d.Decode(&r); err != nil {
			t.Fatal(err)
		}
		results = append(results, r)
	}
	return results, err
}

// measureFake runs c on synctest's clock, against a fake with the given faults.
func measureFake(t *testing.T, f faults, c Config) (results []Result, err error) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { results, err = measure(t, againstFake(t, f, c)) })
	return results, err
}

// againstFake returns c with a fake in memory as its target. It must be called in a synctest bubble.
func againstFake(t *testing.T, f faults, c Config) Config {
	const latency = time.Millisecond // without it, every rate would be infinite
	listener, handler := testnet.Listen(), newFake(f).handler()
	server := &http.Server{Protocols: bothProtocols(), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(latency)
		handler.ServeHTTP(w, r)
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() {
		_ = server.Close()
		time.Sleep(time.Minute) // the clock stops when the test ends, so let the handlers finish first
	})
	c.Target, c.waits = "http://fake.test", &virtualWaits
	c.dial = new(dialFunc(func(ctx context.Context, _, _ string) (net.Conn, error) { return listener.DialContext(ctx) }))
	return c
}
