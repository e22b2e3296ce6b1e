package integration

import (
	"strings"
	"testing"
)

func TestDemandIsOneFigureForTheClusterAndFailsWithoutAQuorum(t *testing.T) {
	parallel(t)
	const route = "GET /v1/queues/mail/demand"
	f := startSecuredFleet(t, "--shards", "3")
	f.addCaller("keda", `{"role":"ROLE_VIEWER","tenants":["*"],"queues":["mail"]}`)
	var idle map[string]any
	if f.must("keda", route, "", &idle); idle["demand"] != 0.0 {
		t.Errorf("an unknown queue has %#v, but KEDA needs the number 0", idle)
	}

	f.must("root", "POST /v1/queues", `{"name":"mail","concurrency":4}`, nil)
	for range 20 {
		f.must("root", "POST /v1/jobs", `{"queue":"mail"}`, nil)
	}
	await(t, "every node returns the limit, and one exports it", func() bool {
		var bodies, pages string
		for _, s := range f.nodes {
			_, body := f.send(s, "keda", route, "")
			_, page := f.send(s, "root", "GET /metrics", "")
			bodies, pages = bodies+strings.ReplaceAll(body, " ", ""), pages+page
		}
		return strings.Count(bodies, `"demand":4,`) == len(f.nodes) && strings.Count(pages, "\ncarillon_queue_demand{queue=\"mail\"} 4\n") == 1 &&
			strings.Count(pages, "\ncarillon_queue_demand_complete 1\n") == 1
	})

	f.nodes[1].kill()
	f.nodes[2].kill()
	if _, page := f.send(f.nodes[0], "root", "GET /metrics", ""); !strings.Contains(page, "\ncarillon_queue_demand_complete 0\n") {
		t.Error("the metric does not show that the count failed")
	}
}
