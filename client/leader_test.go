package client

import (
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
)

// hintingNodes adds headers to the responses of a pair, and serves its health checks, except at the host "proxy".
type hintingNodes struct {
	*pair
	mark func(host string, h http.Header)
}

func (n hintingNodes) Do(req *http.Request) (*http.Response, error) {
	res, err := n.pair.Do(req)
	if err != nil {
		return nil, err
	}
	if req.URL.Path == healthProcedure && req.URL.Host != "proxy" {
		res = &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/proto"}}, Body: http.NoBody}
	}
	n.mark(req.URL.Host, res.Header)
	return res, nil
}

func withHints(t *testing.T, address string, mark func(host string, h http.Header)) (*pair, *Client) {
	p := newPair(t)
	return p, clientOf(t, address, WithTransport(hintingNodes{p, mark}), WithoutMerging())
}

func ledBy(leader string) func(string, http.Header) {
	return func(host string, h http.Header) {
		if routing.WriteLeader(h, routing.LeaderOther); host == leader {
			routing.WriteLeader(h, routing.LeaderSelf)
		}
	}
}

// createEverySecond creates n jobs, and returns how often the client changed its address.
func createEverySecond(t *testing.T, c *Client, n int) (moves int) {
	t.Helper()
	for range n {
		before := c.endpoints.Current()
		if _, err := c.Create(t.Context(), Job{Schedule: After(time.Hour)}); err != nil {
			t.Fatal(err)
		}
		if time.Sleep(time.Second); c.endpoints.Current() != before {
			moves++
		}
	}
	return moves
}

func TestCallsFollowTheLeaderAndStayThere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var leader atomic.Value
		p, c := withHints(t, "a,b,c", func(host string, h http.Header) { ledBy(leader.Load().(string))(host, h) })
		for _, host := range []string{"c", "b"} {
			leader.Store(host)
			if moves := createEverySecond(t, c, 100); moves != 1 || p.count(host+" CreateJob") != 99 {
				t.Errorf("leader %s: %d moves, calls %v", host, moves, p.sent)
			}
		}
	})
}

func TestCallsReturnToTheFirstNodeWhenLeadersAreSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spreadAt := time.Now().Add(10 * time.Second)
		_, c := withHints(t, "a,b", func(host string, h http.Header) {
			if ledBy("b")(host, h); time.Now().After(spreadAt) {
				routing.WriteLeader(h, routing.LeaderNone)
			}
		})
		if moves := createEverySecond(t, c, 100); moves != 2 {
			t.Errorf("%d moves, want 2", moves)
		}
	})
}

func TestTheFirstClaimGoesToTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, c := withHints(t, "b,a,c", ledBy("c"))
		p.frozen.Store(true)
		handlers(t, c, WorkerConfig{})
		if p.count("b Claim") != 0 || p.count("c Claim") != 1 {
			t.Errorf("calls: %v", p.sent)
		}
	})
}

func TestAnUnreachableLeaderDelaysAClaimBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, c := withHints(t, "b,a", ledBy("a"))
		p.frozen.Store(true)
		p.submit(t)
		within(t, 250*time.Millisecond, "the handler began", handlers(t, c, WorkerConfig{}))
	})
}

func TestFruitlessSearchesBecomeRare(t *testing.T) {
	for name, mark := range map[string]func(string, http.Header){
		"the leader has no address": ledBy("c"),
		"the leader is isolated": func(host string, h http.Header) {
			if ledBy("b")(host, h); host == "b" {
				h.Set("Carillon-Isolated", "true")
			}
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			p, c := withHints(t, "a,b", mark)
			// The searches are at 0, 1, 3, 7 and so on to 511 seconds, and then at 811.
			if moves := createEverySecond(t, c, 812); moves != 0 || p.count("b Check") != 11 {
				t.Errorf("%s: %d moves, calls %v", name, moves, p.sent)
			}
		})
	}
}

func TestSearchesBecomeRareBehindAProxyThatRefusesHealthChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, c := withHints(t, "proxy,b", ledBy("c"))
		if createEverySecond(t, c, 30); p.count("proxy Check") != 5 {
			t.Errorf("calls: %v", p.sent)
		}
	})
}

func TestAClientDoesNotFlapBetweenLoadBalancers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		_, c := withHints(t, "a,b", func(_ string, h http.Header) { ledBy("x")([]string{"x", "y", "z"}[requests.Add(1)%3], h) })
		createEverySecond(t, c, 600)
		if moves := createEverySecond(t, c, 300); moves > 2 {
			t.Errorf("%d moves in five minutes", moves)
		}
	})
}
