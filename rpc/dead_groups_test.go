package rpc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/shard"
)

// failPermanently makes a dead letter with each error.
func (s *scene) failPermanently(texts ...string) {
	for _, text := range texts {
		must(s.finish(s.claimOne(&carillonv1.JobSpec{}), &carillonv1.Failed{Error: text, NonRetryable: true}))
	}
}

// deadGroups returns the response, and the count and pattern of each group.
func (s *scene) deadGroups(req *carillonv1.GroupDeadLettersRequest) (res *carillonv1.GroupDeadLettersResponse, groups []string) {
	res = must(s.services.backlog.GroupDeadLetters(s.t.Context(), req))
	for _, g := range res.Groups {
		groups = append(groups, fmt.Sprint(g.Count, " ", g.Pattern))
	}
	return res, groups
}

func TestAPurgeOfAGroupTouchesOnlyWhatWasCounted(t *testing.T) {
	s := newScene(t, 3)
	s.failPermanently("order 1 not found", "order 22 not found", "order 333 not found", "order 4 not found in the archive", "", "")
	before, groups := s.deadGroups(&carillonv1.GroupDeadLettersRequest{})
	if want := []string{"3 order * not found", "2 ", "1 order * not found in the archive"}; !slices.Equal(groups, want) || before.Count != 6 {
		t.Fatalf("the groups of %d are %q, want %q", before.Count, groups, want)
	}
	listed := must(s.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{DeadGroup: before.Groups[1].Id})).Executions
	if len(listed) != 2 || listed[0].Error != "" {
		t.Errorf("the group without an error lists %v", listed)
	}
	s.b.now++
	s.failPermanently("order 5 not found")
	purge := func(id string) (*carillonv1.PurgeDeadLettersResponse, error) {
		return s.PurgeDeadLetters(t.Context(), &carillonv1.PurgeDeadLettersRequest{RequestId: "r", Group: &carillonv1.DeadLetterGroupFilter{
			Id: id, Filter: &carillonv1.DeadLetterFilter{DeadBefore: before.DeadBefore},
		}})
	}
	for range 2 {
		if task := must(purge(before.Groups[0].Id)).Task; task.DoneCount != 3 || !task.Finished {
			t.Errorf("the purge: %v", task)
		}
	}
	_, err := purge(before.Groups[1].Id)
	wantCode(t, err, connect.CodeAlreadyExists)
	_, groups = s.deadGroups(&carillonv1.GroupDeadLettersRequest{})
	if want := []string{"2 ", "1 order * not found", "1 order * not found in the archive"}; !slices.Equal(groups, want) {
		t.Errorf("after the purge, the groups are %q, want %q", groups, want)
	}
}

// interruptedViewer calls interrupt once, after the first view.
type interruptedViewer struct {
	shard.Viewer
	interrupt func()
	hasViewed atomic.Bool
}

func (v *interruptedViewer) View(ctx context.Context, shard uint32, stale bool, fn func(rows.Reader) error) error {
	err := v.Viewer.View(ctx, shard, stale, fn)
	if !v.hasViewed.Swap(true) {
		v.interrupt()
	}
	return err
}

func TestAPurgeLeavesTheExecutionsThatDiedDuringTheCount(t *testing.T) {
	s := newScene(t, 3)
	s.failPermanently("early", "early")
	s.services.backlog.Shards.Viewer = &interruptedViewer{Viewer: s.b, interrupt: func() {
		for range 40 { // enough to reach every shard
			s.b.now++
			s.failPermanently("late")
		}
	}}
	counted, _ := s.deadGroups(&carillonv1.GroupDeadLettersRequest{CountAll: true})
	purge := &carillonv1.PurgeDeadLettersRequest{Filter: &carillonv1.DeadLetterFilter{DeadBefore: counted.DeadBefore}}
	if purged := must(s.PurgeDeadLetters(t.Context(), purge)).Task.DoneCount; counted.Count != 2 || purged != 2 {
		t.Errorf("%d dead letters were counted and %d purged, want 2", counted.Count, purged)
	}
}

func TestANodeCountsAllDeadLettersForOneCallAtATime(t *testing.T) {
	s := newScene(t, 2)
	synctest.Test(t, func(t *testing.T) {
		service := s.services.backlog
		count := func(all bool) error {
			_, err := service.GroupDeadLetters(t.Context(), &carillonv1.GroupDeadLettersRequest{CountAll: all})
			return err
		}
		var second, bounded error
		service.Shards.Viewer = &interruptedViewer{Viewer: s.b, interrupt: func() { second, bounded = count(true), count(false) }}
		first, later := count(true), count(true)
		if _, isRefused := errors.AsType[*shard.Overloaded](second); !isRefused || first != nil || bounded != nil || later != nil {
			t.Errorf("first: %v; meanwhile a second: %v, and a bounded one: %v; afterwards: %v", first, second, bounded, later)
		}
	})
}

func TestAGroupWithoutAValidIDSelectsNothing(t *testing.T) {
	s := newScene(t, 1)
	s.failPermanently("no luck")
	for _, req := range []*carillonv1.PurgeDeadLettersRequest{
		{Group: &carillonv1.DeadLetterGroupFilter{}},
		{Group: &carillonv1.DeadLetterGroupFilter{Id: "0123456789abcdeX"}},
		{Group: &carillonv1.DeadLetterGroupFilter{Id: "0123456789abcdef"}, Filter: &carillonv1.DeadLetterFilter{}},
	} {
		_, err := s.PurgeDeadLetters(t.Context(), req)
		wantCode(t, err, connect.CodeInvalidArgument)
	}
}

func TestAScanOfDeadLettersStopsAtItsLimits(t *testing.T) {
	s := newScene(t, 1)
	s.failPermanently("a", "b", "c")
	for _, c := range []struct{ rows, bytes, want int }{{3, 1 << 20, 3}, {2, 1 << 20, 2}, {3, 1, 1}} {
		err := s.services.backlog.Shards.View(t.Context(), 1, false, func(r rows.Reader) error {
			found := 0
			more := query.ScanDead(r, &storagev1.Selection{Tenant: limits.DefaultName}, c.rows, c.bytes, func(*storagev1.Execution) { found++ })
			if found != c.want || more != (c.want < 3) {
				t.Errorf("%+v: found %d, more: %t", c, found, more)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestGroupsRevealNoErrorsOrQueuesOutsideTheGrants(t *testing.T) {
	g := newGuardedScene(t)
	g.plantDead("acme", "mail", "a")
	g.plantDead("acme", "billing", "b")
	const groups = "GET /v1/dead-letters/groups?tenant=acme"
	g.plantDead("other-tenant", "billing", "c")
	shows(t, g.as("admin", groups, "", 200), marker, `"billing"`, `"id"`, "other-tenant")
	if body := g.as("operator", groups, "", 200); strings.Contains(body, "other-tenant") {
		t.Errorf("an operator of acme learns of another tenant: %s", body)
	}
	body := g.as("operator", groups, "", 200)
	if shows(t, body, `"mail"`, `"redacted"`); strings.Contains(body, "billing") || strings.Contains(body, marker) || strings.Contains(body, `"id"`) {
		t.Errorf("as an operator of mail: %s", body)
	}
	g.as("operator", groups+"&queue=mail&group=0123456789abcdef", "", 403)
	g.as("operator", groups+"&queue=mail&errorContains=a", "", 403)
	g.as("operator", "GET /v1/executions?tenant=acme&queue=mail&deadGroup=0123456789abcdef", "", 403)
	g.as("operator", "POST /v1/dead-letters/purge", `{"group":{"id":"0123456789abcdef","filter":{"tenant":"acme","queue":"mail"}}}`, 403)
	g.as("operator", "POST /v1/dead-letters/purge", `{"group":{"id":"0123456789abcdef"}}`, 403)
}
