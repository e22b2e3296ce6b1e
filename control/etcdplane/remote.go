package etcdplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/carillon-scheduler/carillon/control"
)

const (
	// remoteSync is how often a node without a member refreshes the member list.
	remoteSync = 30 * time.Second
	// remoteProbe and remoteProbeTimeout configure the keepalives that detect a member which died without closing its
	// connection.
	remoteProbe        = 2 * time.Second
	remoteProbeTimeout = 2 * time.Second
)

// remoteReconnect replaces gRPC's default backoff, which would wait for up to two minutes after an outage.
var remoteReconnect = grpc.WithConnectParams(grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 2, Jitter: 0.2, MaxDelay: time.Second},
	MinConnectTimeout: peerCallTimeout,
})

// RemoteConfig holds the settings for OpenRemote.
type RemoteConfig struct {
	// Endpoints are the PeerURLs of members. At least one of them must be reachable.
	Endpoints []string
	// TLS is required.
	TLS control.TLSFiles
	// Dial connects to the members.
	Dial DialFunc
	// Logger is required.
	Logger *slog.Logger
}

// Remote is the etcd client of a node that runs no member. It connects to the members' PeerHandler, and is safe for
// concurrent use.
type Remote struct {
	client *clientv3.Client
	cfg    RemoteConfig
}

// OpenRemote creates a Remote, which connects on first use.
func OpenRemote(cfg RemoteConfig) (*Remote, error) {
	if len(cfg.Endpoints) == 0 {
		return nil, errors.New("open remote etcd: Endpoints is empty")
	}
	for _, endpoint := range cfg.Endpoints {
		if err := checkPeerURL(endpoint); err != nil {
			return nil, fmt.Errorf("open remote etcd: Endpoints: %w", err)
		}
	}
	if cfg.Logger == nil {
		return nil, errors.New("open remote etcd: Logger is nil")
	}
	if err := validateTLS(cfg.TLS); err != nil {
		return nil, fmt.Errorf("open remote etcd: TLS: %w", err)
	}
	tlsConfig, err := tlsInfo(cfg.TLS).ClientConfig()
	if err != nil {
		return nil, fmt.Errorf("open remote etcd: load TLS files: %w", err)
	}
	client, err := clientv3.New(clientv3.Config{
		Endpoints: cfg.Endpoints, TLS: tlsConfig, Logger: newZapLogger(cfg.Logger), AutoSyncInterval: remoteSync,
		DialKeepAliveTime: remoteProbe, DialKeepAliveTimeout: remoteProbeTimeout,
		// Without the authority, gRPC would ask for the endpoint's host name and get the certificate that is meant for callers.
		DialOptions: []grpc.DialOption{
			grpc.WithNoProxy(), grpc.WithAuthority(peerServerName), grpc.WithContextDialer(cfg.Dial.dial), remoteReconnect,
		},
	})
	if err != nil {
		return nil, fmt.Errorf("open remote etcd: %w", err)
	}
	return &Remote{client: client, cfg: cfg}, nil
}

// Members reads the membership, which requires a majority, and directs later requests to the current voters. It marks
// the leader only while there is a member too many. Errors: ErrUnavailable.
func (r *Remote) Members(ctx context.Context) ([]control.Member, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	res, err := r.client.MemberList(ctx)
	if err != nil {
		return nil, fmt.Errorf("list members: %w", control.Unavailable(err))
	}
	var leader uint64
	if len(res.Members) > control.Voters {
		status, err := pb.NewMaintenanceClient(r.client.ActiveConnection()).Status(ctx, &pb.StatusRequest{})
		if err == nil { // otherwise removing the leader costs an election
			leader = status.Leader
		}
	}
	var members []control.Member
	var endpoints []string
	for _, m := range res.Members {
		one := control.Member{ID: m.ID, Name: m.Name, Learner: m.IsLearner, Started: len(m.ClientURLs) > 0, Leader: m.ID == leader}
		if len(m.PeerURLs) > 0 {
			one.PeerURL = m.PeerURLs[0]
		}
		members = append(members, one)
		if !m.IsLearner {
			endpoints = append(endpoints, m.ClientURLs...)
		}
	}
	if len(endpoints) > 0 && !slices.Equal(endpoints, r.client.Endpoints()) {
		r.client.SetEndpoints(endpoints...)
	}
	return members, nil
}

// RemoveMember removes the member of a store, if there is one. Errors: ErrBusy, ErrUnavailable.
func (r *Remote) RemoveMember(ctx context.Context, storeUUID string) error {
	members, err := r.Members(ctx)
	if err != nil {
		return fmt.Errorf("remove member of store %s: %w", storeUUID, err)
	}
	doomed, err := membersOf(members, storeUUID)
	if err != nil {
		return err
	}
	for _, m := range doomed {
		r.avoid(m.PeerURL)
		if err := r.remove(ctx, m.ID); err != nil {
			return fmt.Errorf("remove member %s: %w", m.Name, err)
		}
	}
	return nil
}

// avoid directs later requests to the other members. One that is asked to remove itself might stop before it responds.
func (r *Remote) avoid(peerURL string) {
	others := slices.DeleteFunc(r.client.Endpoints(), func(endpoint string) bool { return endpoint == peerURL })
	if len(others) > 0 {
		r.client.SetEndpoints(others...)
	}
}

func (r *Remote) remove(ctx context.Context, id uint64) error {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	_, err := r.client.MemberRemove(ctx, id)
	switch {
	case err == nil, errors.Is(err, rpctypes.ErrMemberNotFound):
		return nil
	case errors.Is(err, rpctypes.ErrUnhealthy), errors.Is(err, rpctypes.ErrMemberNotEnoughStarted):
		return fmt.Errorf("%w: %w", control.ErrBusy, err)
	}
	return control.Unavailable(err)
}

// Close closes the client. Planes that use it must have stopped running.
func (r *Remote) Close() {
	// The client reports a normal close as a cancellation error, and returns no other.
	_ = r.client.Close()
}
