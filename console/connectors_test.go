package console

import (
	"strings"
	"testing"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestTheClusterPageShowsWhyAConnectorFails(t *testing.T) {
	page := clusterPageFor(t, &v1.GetClusterResponse{Connectors: []*v1.Connector{
		{Kind: "relay", Name: "orders", Node: "n2", State: v1.ConnectorState_CONNECTOR_STATE_FAILING, Problem: "open <secret>"},
	}})
	for _, want := range []string{"relay/orders", `<span class="badge bad">Failing</span>`, "open &lt;secret&gt;"} {
		if !strings.Contains(page, want) {
			t.Errorf("the page lacks %s:\n%s", want, page)
		}
	}
}
