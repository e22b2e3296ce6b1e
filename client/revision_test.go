package client_test

import (
	"context"
	"errors"
	"net"
	"net/http"
	"path"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest/fake"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	down = iota
	revision1
	revision2
)

// mixedCluster is a transport to nodes that share one state but report different revisions.
type mixedCluster struct {
	*fake.Server
	mu    sync.Mutex
	nodes map[string]int
	// listed has the host of each ListExecutions request.
	listed string
}

func (m *mixedCluster) set(host string, state int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.nodes[host] = state
}

func (m *mixedCluster) Do(req *http.Request) (*http.Response, error) {
	m.mu.Lock()
	state := m.nodes[req.URL.Host]
	if state != down && path.Base(req.URL.Path) == "ListExecutions" {
		m.listed += req.URL.Host
	}
	m.mu.Unlock()
	if state == down {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	res, err := m.Server.Do(req)
	if err == nil && state == revision2 {
		res.Header.Set("Carillon-Max-Level", "2")
	}
	return res, err
}

func inMixedCluster(t *testing.T, a, b int, test func(*testing.T, *mixedCluster, *client.Client)) {
	synctest.Test(t, func(t *testing.T) {
		m := &mixedCluster{Server: fake.NewServer(), nodes: map[string]int{"a": a, "b": b}}
		c, err := client.New("a,b", client.WithTransport(m))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		test(t, m, c)
	})
}

func listByLabel(t *testing.T, c *client.Client) error {
	for _, err := range c.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{Label: []string{"team"}}) {
		return err
	}
	return nil
}

func wantTooOld(t *testing.T, field string, err error) {
	t.Helper()
	failed, ok := errors.AsType[*client.Error](err)
	if !ok || !errors.Is(err, client.ErrFailedPrecondition) || !failed.NotApplied || !strings.Contains(err.Error(), "too old to support "+field) {
		t.Errorf("%s: %v", field, err)
	}
}

func TestANewFilterGoesOnlyToNodesThatUnderstandIt(t *testing.T) {
	inMixedCluster(t, revision1, revision1, func(t *testing.T, m *mixedCluster, c *client.Client) {
		for _, step := range []struct {
			name  string
			a, b  int
			after time.Duration
			want  string
		}{
			{"all are old", revision1, revision1, 0, ""},
			{"the other node is upgraded", revision1, revision2, time.Second, "b"},
			{"the node in use is upgraded", revision2, revision2, time.Second, "a"},
			{"both are rolled back", revision1, revision1, time.Minute, ""},
			{"one is upgraded again", revision2, revision1, time.Second, "a"},
			{"failover to an old node", down, revision1, 0, ""},
			{"it returns as an old node", revision1, revision1, 0, ""},
			{"the node in use cannot report its revision", revision2, down, time.Second, "a"},
		} {
			m.set("a", step.a)
			m.set("b", step.b)
			time.Sleep(step.after)
			err := listByLabel(t, c)
			if step.want == "" {
				wantTooOld(t, "label", err)
			}
			if m.listed != step.want || step.want != "" && err != nil {
				t.Errorf("%s: sent to %q, want %q: %v", step.name, m.listed, step.want, err)
			}
			m.listed = ""
		}
	})
}

func TestRevisionsAreComparedAndRequestedOnlyWhenNeeded(t *testing.T) {
	inMixedCluster(t, revision2, revision2, func(t *testing.T, m *mixedCluster, c *client.Client) {
		if err := errors.Join(createAll(t.Context(), c, 20, numbered)...); err != nil || m.Calls("GetClock") != 0 {
			t.Errorf("plain creates made %d probes: %v", m.Calls("GetClock"), err)
		}
		errs := make(chan error)
		for range 20 {
			go func() { errs <- listByLabel(t, c) }()
		}
		for range 20 {
			if err := <-errs; err != nil || m.Calls("GetClock") != 1 {
				t.Errorf("lists made %d probes: %v", m.Calls("GetClock"), err)
			}
		}
		_, err := c.PutBinding(t.Context(), &carillonv1.PutBindingRequest{Binding: &carillonv1.Binding{Jwt: &carillonv1.JwtCondition{}}})
		wantTooOld(t, "binding.jwt", err)
	})
}

func TestAJobThatIsTooNewFailsNoOtherJobOfItsBatch(t *testing.T) {
	in(t, func(t *testing.T, s *fake.Server, c *client.Client) {
		s.Before(func(context.Context, fake.Call) error { time.Sleep(time.Millisecond); return nil }) // so that creates are merged
		for i, err := range createAll(t.Context(), c, 40, func(i int) client.Job {
			return client.Job{ID: numbered(i).ID, Schedule: now(), AttemptTimeout: time.Duration(i%2) * time.Minute}
		}) {
			if i%2 == 1 {
				wantTooOld(t, "job.attempt_timeout", err)
			} else if err != nil {
				t.Errorf("job %d: %v", i, err)
			}
		}
		if n := countJobs(t, c); n != 20 {
			t.Errorf("%d jobs were created", n)
		}
	})
}

// The fake server has the API of version 0.1.0.
func TestAFieldThatTheServerWouldIgnoreIsNotSent(t *testing.T) {
	in(t, func(t *testing.T, _ *fake.Server, c *client.Client) {
		quartz := client.Cron("", "0 15 10 ? * 2-6")
		quartz.GetCron().Dialect = carillonv1.CronDialect_CRON_DIALECT_QUARTZ
		for field, job := range map[string]client.Job{
			"unique_key":            {Schedule: now(), UniqueKey: "k"},
			"attempt_timeout":       {Schedule: now(), AttemptTimeout: time.Minute},
			"schedule.cron.dialect": {Schedule: quartz},
		} {
			_, err := c.Create(t.Context(), job)
			wantTooOld(t, "job."+field, err)
			_, err = c.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{{Job: job.Spec()}}})
			wantTooOld(t, "items[0].job."+field, err)
		}
		if n := countJobs(t, c); n != 0 {
			t.Errorf("%d jobs were created", n)
		}
		id := create(t, c, client.Job{Schedule: client.After(time.Hour)})
		_, err := c.UpdateJob(t.Context(), &carillonv1.UpdateJobRequest{Id: id, Job: &carillonv1.JobPatch{AttemptTimeout: durationpb.New(time.Minute)}})
		wantTooOld(t, "job.attempt_timeout", err)
		create(t, c, client.Job{ID: "read", Schedule: client.After(time.Hour)})
		read := &carillonv1.GetJobRequest{Id: "read", MaxStaleness: durationpb.New(time.Second)}
		ctx, staleness := client.TrackStaleness(t.Context())
		if _, err = c.GetJob(ctx, read); err != nil {
			t.Errorf("max_staleness alone is an up-to-date read on an old server: %v", err)
		}
		if _, isKnown := staleness.Age(); isKnown {
			t.Error("an old server reported an age")
		}
		read.Stale = true
		_, err = c.GetJob(ctx, read)
		wantTooOld(t, "max_staleness", err)
	})
}
