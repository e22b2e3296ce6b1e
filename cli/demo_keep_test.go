package cli

import (
	"bytes"
	"context"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

func TestDemoKeepStaysUpWithActivityUntilInterrupted(t *testing.T) {
	testtier.Slow(t)
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	ctx, interrupt := context.WithCancel(t.Context())
	var out, errs launch.Log
	exit := make(chan int, 1)
	go func() { exit <- Run(ctx, []string{"carillon", "demo", "--keep"}, nil, &out, &errs) }()
	defer func() {
		interrupt()
		onlyRejectedJobs := regexp.MustCompile(`\A(An example job was not created.*\n?)*\z`)
		if code := <-exit; code != 0 || !onlyRejectedJobs.MatchString(errs.String()) {
			t.Errorf("exit %d: %s", code, errs.String())
		}
		if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
			t.Errorf("it left %v, %v", left, err)
		}
	}()
	await := func(pattern string, read func() string) []string {
		t.Helper()
		return awaitMatch(t, 2*time.Minute, pattern, func() string {
			if len(exit) > 0 {
				t.Fatalf("the demo has ended without %q in\n%s", pattern, read())
			}
			return read()
		})
	}
	address := await(`Web console: +http://(127\.0\.0\.1:\d+)/console/\n`, out.String)[1]
	for command, pattern := range map[string]string{
		"dead-letters list":       `smtp: 550 mailbox does not exist`,
		"jobs get crm-sync":       `The CRM is being migrated`,
		"jobs list --tenant shop": `reminder-\d+`,
		"workers list":            `batch-1`,
	} {
		await(pattern, func() string {
			var text bytes.Buffer
			Run(ctx, append(strings.Fields("carillon "+command), "--addr", address), nil, &text, &text)
			return text.String()
		})
	}

	var text bytes.Buffer
	if code := Run(ctx, []string{"carillon", "queues", "drain", "--addr", address, "mail"}, nil, &text, &text); code != 0 {
		t.Fatalf("exit %d: %s", code, &text)
	}
	await(`An example job was not created.*drain`, errs.String)
}

func TestDemoListensOnlyOnLoopback(t *testing.T) {
	for _, address := range []string{"7070", ":7070", "0.0.0.0:7070"} {
		var errs bytes.Buffer
		code := Run(t.Context(), []string{"carillon", "demo", "--listen", address}, nil, io.Discard, &errs)
		if code != exit.Usage || !strings.Contains(errs.String(), "--listen must be a loopback address") {
			t.Errorf("%s: exit %d: %s", address, code, errs.String())
		}
	}
}
