package transport

import (
	"fmt"
	"net/http"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
	"github.com/carillon-scheduler/carillon/shard"
)

// checkFailover refuses a request whose caller has seen a later failover than own, because this node then belongs to the old home.
// The response is marked as isolated, which makes clients avoid the node and leave a load balancer's connection to it.
func checkFailover(own routing.FailoverEpoch, request, response http.Header) error {
	seen := routing.ReadFailover(request)
	if !seen.Supersedes(own) {
		return nil
	}
	response.Set(isolatedHeader, "true")
	return &shard.Unavailable{
		Reason:     fmt.Sprintf("the cluster has failed over without this node (epoch %d); use a node of the new home region", seen.Number),
		RetryAfter: isolatedRetryAfter,
	}
}
