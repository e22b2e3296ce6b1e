package failover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/node/internal/peerrpc"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/shard"
)

// The calls between nodes use the Connect protocol with JSON, because their messages are the records that the data directory stores.
const (
	servicePath     = "/carillon.cluster.v1.FailoverService/"
	maxMessageBytes = 16 << 20
	// callTimeout leaves a node time to find that the control plane does not respond, and the mesh to find a path around a cut link.
	callTimeout = 3 * time.Second
)

// method is a call between nodes.
type method[Req, Res any] struct {
	name    string
	timeout time.Duration
}

var (
	reportCall   = method[struct{}, Report]{"Report", callTimeout}
	fenceCall    = method[Attempt, struct{}]{"Fence", callTimeout}
	findHomeCall = method[[]Node, string]{"FindHome", 2 * callTimeout}
)

// request names the store that the caller expects to reach, because another node may have taken over the address.
type request[Req any] struct {
	Store string `json:"store"`
	Body  Req    `json:"body"`
}

type jsonCodec struct{}

func (jsonCodec) Name() string { return "json" }

func (jsonCodec) MarshalWrite(_ context.Context, dst io.Writer, v any) error {
	return json.NewEncoder(dst).Encode(v)
}

func (jsonCodec) UnmarshalRead(_ context.Context, src io.Reader, v any) error {
	return json.NewDecoder(src).Decode(v)
}

var callOptions = []connecthttp.Option{connecthttp.WithCodecs(jsonCodec{}), connecthttp.WithReadMaxBytes(maxMessageBytes)}

func (m method[Req, Res]) spec() connect.Spec {
	return connect.Spec{StreamType: connect.StreamTypeUnary, Procedure: servicePath + m.name}
}

// servedBy binds the call to its handler on the store self.
func (m method[Req, Res]) servedBy(self string, handle func(context.Context, Req) (Res, error)) connect.Method {
	serve := func(ctx context.Context, _ connect.Spec, stream connect.ServerStream) error {
		var req request[Req]
		if err := stream.Receive(&req); err != nil {
			return err
		}
		if req.Store != self {
			return fmt.Errorf("this is store %s, not %s", self, req.Store)
		}
		res, err := handle(ctx, req.Body)
		if err != nil {
			return err
		}
		return stream.Send(&res)
	}
	return connect.Method{Spec: m.spec(), Handler: serve}
}

// peerResult is the outcome of a call to one node.
type peerResult[Res any] struct {
	node Node
	res  Res
	err  error
}

// callAll makes the call to all nodes at once. For p's own node, it calls local.
func (m method[Req, Res]) callAll(
	ctx context.Context, p *Participant, nodes []Node, req Req, local func(context.Context, Req) (Res, error),
) []peerResult[Res] {
	return shard.All(ctx, nodes, func(ctx context.Context, n Node) (r peerResult[Res]) {
		ctx, cancel := context.WithTimeout(ctx, m.timeout)
		defer cancel()
		if r.node = n; n.Store == p.cfg.Self.Store {
			r.res, r.err = local(ctx, req)
			return r
		}
		r.err = peerrpc.Client(p.cfg.Client(), n.Addr, callOptions...).CallUnary(ctx, m.spec(), &request[Req]{n.Store, req}, &r.res)
		return r
	})
}

// Handler returns the path and handler of the service that other nodes call.
func (p *Participant) Handler() (string, http.Handler) {
	server, self := peerrpc.NewServer(), p.cfg.Self.Store
	server.Register(reportCall.servedBy(self, p.report), fenceCall.servedBy(self, p.fence), findHomeCall.servedBy(self, p.findHome))
	return peerrpc.Handler(server, callOptions...)
}

// collect returns the reports of the nodes that respond, and the other nodes. apart are those of them whose handshake has shown
// another failover.
func (p *Participant) collect(ctx context.Context, nodes []Node) (reports []Report, missing, apart []Node) {
	for _, r := range reportCall.callAll(ctx, p, nodes, struct{}{}, p.report) {
		if r.err == nil {
			reports = append(reports, r.res)
			continue
		}
		p.cfg.Logger.Debug("a node did not report for the failover", "node", r.node.Name, "error", r.err)
		missing = append(missing, r.node)
		if mismatch, ok := errors.AsType[*peer.MismatchError](r.err); ok && mismatch.Store == r.node.Store {
			apart = append(apart, r.node)
		}
	}
	return reports, missing, apart
}

// findHome describes one of the other region's nodes that this node reaches and that still works. It returns "" if there is none.
func (p *Participant) findHome(ctx context.Context, others []Node) (string, error) {
	reports, _, _ := p.collect(ctx, others)
	for _, r := range reports {
		switch {
		case r.Health.Led > 0:
			return fmt.Sprintf("%s reaches %s, which leads shards", p.cfg.Self.Name, r.Node.Name), nil
		case r.Health.HasQuorum:
			return fmt.Sprintf("%s reaches %s, which has a working control plane", p.cfg.Self.Name, r.Node.Name), nil
		case r.Running != nil:
			return fmt.Sprintf("%s reaches %s, which is failing over to %s", p.cfg.Self.Name, r.Node.Name, r.Running.To), nil
		}
	}
	return "", nil
}
