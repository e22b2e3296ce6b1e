package web

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
)

func TestProfilesAreServedToLocalCallersOnly(t *testing.T) {
	logger := slog.New(slog.DiscardHandler)
	p, err := ListenForProfiles("127.0.0.1:0", logger)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	address := p.listener.Addr().String()
	if _, err := ListenForProfiles(address, logger); err == nil || !strings.Contains(err.Error(), "--pprof-listen") {
		t.Errorf("a port in use gives the error %v", err)
	}
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() { served <- p.Serve(ctx) }()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	get := func(host, path string) (int, string) {
		req, err := http.NewRequest(http.MethodGet, "http://"+address+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host = host
		res, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		if err != nil {
			t.Fatal(err)
		}
		return res.StatusCode, string(body)
	}
	if status, body := get(address, "/debug/pprof/goroutine?debug=1"); status != http.StatusOK || !strings.Contains(body, t.Name()) {
		t.Errorf("goroutines: status %d, %q", status, body)
	}
	if status, body := get(address, "/debug/pprof/profile?seconds=1"); status != http.StatusOK || !strings.HasPrefix(body, "\x1f\x8b") {
		t.Errorf("CPU profile: status %d, %q", status, body)
	}
	if status, _ := get("rebound.example", "/debug/pprof/heap"); status < http.StatusBadRequest {
		t.Errorf("a request for another host name has status %d", status)
	}
	stop()
	if err := <-served; err != nil {
		t.Error(err)
	}
}
