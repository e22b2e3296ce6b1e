package rpc

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"
)

// pageLengths returns the number of items on each page of a list that a caller reads one item at a time.
func (g *guardedScene) pageLengths(caller, path string) (lengths []int) {
	g.t.Helper()
	for token, more := "", true; more; more = token != "" {
		var page struct {
			Jobs, Executions, Runs, Failures, Queues []any
			NextPageToken                            string
		}
		must(0, json.Unmarshal([]byte(g.as(caller, "GET "+path+"&pageSize=1&pageToken="+token, "", 200)), &page))
		items := slices.Concat(page.Jobs, page.Executions, page.Runs, page.Failures, page.Queues)
		lengths, token = append(lengths, len(items)), page.NextPageToken
	}
	return lengths
}

// withSecrets returns a scene in which "producer" has jobs whose ids are its guess, and which has n jobs of each kind that it may not read.
func withSecrets(t *testing.T, prefix string, n int) *guardedScene {
	g := newGuardedScene(t)
	create := func(queue, id string) {
		g.as("admin", "POST /v1/jobs", fmt.Sprintf(`{"tenant":"acme","queue":%q,"id":"%s-dead"}`, queue, id), 200)
		g.runNext(queue, failsPermanently)
		g.as("admin", "POST /v1/jobs", fmt.Sprintf(`{"tenant":"acme","queue":%q,"id":"%s-later","schedule":{"delay":"1h"}}`, queue, id), 200)
		hourly := fmt.Sprintf(`{"tenant":"acme","queue":%q,"schedule":{"every":{"interval":"1h"}}}`, queue)
		g.as("admin", "PUT /v1/jobs/"+id+"-hourly", hourly, 200)
		g.as("admin", "POST /v1/queues", fmt.Sprintf(`{"name":%q}`, queue), 200)
	}
	create("mail", "order-4")
	for i := range n {
		create([]string{"billing", "sms"}[i%2], fmt.Sprintf("%s%d", prefix, i))
	}
	return g
}

func TestPagesDoNotDependOnTheQueuesThatACallerMayNotRead(t *testing.T) {
	alone, rightGuess, wrongGuess := withSecrets(t, "", 0), withSecrets(t, "order-4", 3), withSecrets(t, "order-5", 3)
	for _, path := range []string{
		"/v1/jobs?tenant=acme&search=order-4",
		"/v1/jobs?tenant=acme&search=der-4",
		"/v1/jobs?tenant=acme&idPrefix=order-4",
		"/v1/jobs?tenant=acme&idPrefix=order-4&queue=mail",
		"/v1/jobs?tenant=acme&idPrefix=order-4&recurring=true",
		"/v1/jobs?tenant=acme&idPrefix=order-41",
		"/v1/executions?tenant=acme&state=EXECUTION_STATE_DEAD",
		"/v1/executions?where.tenant=acme&where.idPrefix=order-4&where.state=EXECUTION_STATE_DEAD",
		"/v1/executions?where.tenant=acme&where.idPrefix=order-41",
		"/v1/upcoming?tenant=acme",
		"/v1/queues?",
	} {
		want, got := alone.pageLengths("producer", path), rightGuess.pageLengths("producer", path)
		if !slices.Equal(got, want) {
			t.Errorf("%s has pages of %v items, but of %v without the other queues", path, got, want)
		}
	}
	// These follow the event log, so only a very large amount of activity in the other queues can end a page.
	for _, path := range []string{
		"/v1/jobs?tenant=acme&newestFirst=true&search=order-4",
		"/v1/executions?where.tenant=acme&where.idPrefix=order-4&newestFirst=true",
		"/v1/failures?where.tenant=acme&where.idPrefix=order-4",
	} {
		want, got := wrongGuess.pageLengths("producer", path), rightGuess.pageLengths("producer", path)
		if !slices.Equal(got, want) || got[0] != 1 {
			t.Errorf("%s has pages of %v items for a right guess, and of %v for a wrong one", path, got, want)
		}
	}
}
