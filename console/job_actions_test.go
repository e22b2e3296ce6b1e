package console_test

import (
	"context"
	"html"
	"log/slog"
	"net/url"
	"regexp"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

func TestRunNowRunsAWaitingOneShotJobEarlyAndOnlyOnce(t *testing.T) {
	v := newVisitor(t)
	var runs atomic.Int32
	config := client.WorkerConfig{Queues: []string{"default"}, Logger: slog.New(slog.DiscardHandler)}
	v.Work(config, func(context.Context, *client.Execution) ([]byte, error) {
		runs.Add(1)
		return nil, nil
	})
	if _, err := v.Client().Create(t.Context(), client.Job{ID: "reminder", Schedule: client.After(time.Hour)}); err != nil {
		t.Fatal(err)
	}
	form := url.Values{}
	inputs := v.open("job?id=reminder").find(`(?s)action="job-run">(.*?)<button>Run now`)
	for _, input := range regexp.MustCompile(`name="(.*?)" value="(.*?)"`).FindAllStringSubmatch(inputs, -1) {
		form.Set(input[1], html.UnescapeString(input[2]))
	}
	// The second click is a repeated submission, and is followed by the time for which the job was scheduled.
	for _, wait := range []time.Duration{time.Second, 2 * time.Hour} {
		v.read(v.browser.PostForm("http://"+v.Addr+"/console/job-run", form)).expect("The job is due now")
		v.Advance(wait)
		if n := runs.Load(); n != 1 {
			t.Fatalf("after %s, the job has run %d times, want once", wait, n)
		}
	}
}
