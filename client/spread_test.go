package client

import (
	"net/http"
	"path"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
)

// spreadNodes is a cluster in which every host but "follower" leads shards, and claims name a fixed home.
type spreadNodes struct {
	*pair
	hint routing.LeaderHint
	home string
	// onward, if set, is the home that the home itself names.
	onward string
}

func (n spreadNodes) Do(req *http.Request) (*http.Response, error) {
	return hintingNodes{n.pair, func(host string, h http.Header) {
		switch routing.WriteLeader(h, n.hint); path.Base(req.URL.Path) {
		case "Check":
			if host != "follower" {
				routing.WriteHome(h, host)
			}
		case "Claim", "Exchange":
			if routing.WriteHome(h, n.home); host == n.home {
				routing.WriteHome(h, n.onward)
			}
		}
	}}.Do(req)
}

func TestProducersSpreadOverTheNodesThatLeadAndStayThere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes, clients := WithTransport(spreadNodes{pair: newPair(t), hint: routing.LeaderNone}), map[uint32]int{}
		firstMoves := map[*Client]int{}
		for range 40 {
			c := clientOf(t, "follower,a,b", nodes)
			firstMoves[c] = createEverySecond(t, c, 2)
		}
		time.Sleep(time.Hour)
		for c, moves := range firstMoves {
			if moves += createEverySecond(t, c, 2); moves != 1 {
				t.Errorf("a client moved %d times", moves)
			}
			clients[c.endpoints.Current()]++
		}
		if clients[0] > 0 || clients[1] == 0 || clients[2] == 0 {
			t.Errorf("clients by address: %v", clients)
		}
		if moves := createEverySecond(t, clientOf(t, "follower,a,b", nodes, WithoutSpreading()), 5); moves != 0 {
			t.Errorf("without spreading, the client moved %d times", moves)
		}
	})
}

func TestAWorkerClaimsAtItsHomeOnlyIfItMayAndHasTheAddress(t *testing.T) {
	for name, c := range map[string]struct {
		home    string
		options []Option
		follows bool
	}{"known": {"a", nil, true}, "unknown": {"elsewhere", nil, false}, "opted out": {"a", []Option{WithoutSpreading()}, false}} {
		synctest.Test(t, func(t *testing.T) {
			p := newPair(t)
			client := clientOf(t, "b,a", append(c.options, WithTransport(spreadNodes{pair: p, home: c.home, onward: "elsewhere"}))...)
			handlers(t, client, WorkerConfig{Wait: time.Second})
			time.Sleep(10 * time.Second)
			if (p.count("a Claim") > 0) != c.follows || (p.count("b Claim") <= 2) != c.follows || client.endpoints.Current() != 0 {
				t.Errorf("%s: calls %v", name, p.sent)
			}
		})
	}
}

func TestAWorkerLeavesAFrozenHomeAndReturnsLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t)
		began := handlers(t, clientOf(t, "b,a", WithTransport(spreadNodes{pair: p, home: "a"})), WorkerConfig{Wait: time.Second})
		time.Sleep(10 * time.Second)
		p.frozen.Store(true)
		p.submit(t)
		within(t, 4*time.Second, "the handler began", began)
		before := p.count("a Claim")
		if time.Sleep(20 * time.Second); before == 0 || p.count("a Claim") != before {
			t.Errorf("%d claims at the home, then these calls while it was frozen: %v", before, p.sent)
		}
		p.frozen.Store(false)
		if time.Sleep(time.Minute); p.count("a Claim") == before {
			t.Error("the worker did not return")
		}
	})
}
