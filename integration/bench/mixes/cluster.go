package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const replicas = 3

// A cluster is the server processes on loopback, and the clients that are connected to them.
type cluster struct {
	mix       mix
	dir       string
	nodes     []*exec.Cmd
	addresses []string    // those that new clients are given
	tls       *tls.Config // nil unless the mix is secure
	admin     *client.Client
	clients   []*client.Client
}

// start starts the nodes and waits until their leaders are in place. Call stop even if it fails.
func (c *cluster) start(ctx context.Context) (err error) {
	if c.dir, err = os.MkdirTemp("", "mix"); err != nil {
		return err
	}
	var peers []string
	for i := range c.mix.nodeCount() {
		c.addresses = append(c.addresses, fmt.Sprint("127.0.0.1:", *port+i))
		peers = append(peers, fmt.Sprintf("n%d=%s", i, c.addresses[i]))
	}
	flags, err := c.prepare(ctx)
	if err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(c.dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close()
	for i, address := range c.addresses {
		name := fmt.Sprint("n", i)
		own := []string{"serve", "--name", name, "--listen", address, "--data", name, "--pprof-listen", c.pprofAddress(i)}
		if len(peers) > 1 {
			own = append(own, "--peers", strings.Join(peers, ","), "--cluster-secret-file", "cluster-secret")
		}
		node := c.command(ctx, append(own, flags...)...)
		node.Stderr = log
		if err := node.Start(); err != nil {
			return err
		}
		c.nodes = append(c.nodes, node)
	}
	if c.admin, err = c.connect(client.WithTokenFile(filepath.Join(c.dir, "admin.token"))); err != nil {
		return err
	}
	if _, err := c.await(ctx, 3*time.Minute, func(status *carillonv1.GetClusterResponse) bool {
		return c.isFormed(status) && c.placeLeaders(ctx, status)
	}); err != nil {
		return fmt.Errorf("the cluster did not settle: %w", err)
	}
	if c.mix.follower {
		c.addresses = c.addresses[1:2]
	}
	for _, q := range c.mix.limitedQueues() {
		if _, err := c.admin.CreateQueue(ctx, &carillonv1.CreateQueueRequest{Queue: q}); err != nil {
			return err
		}
	}
	return nil
}

// prepare writes the secrets and certificates, and returns the flags that all nodes share.
func (c *cluster) prepare(ctx context.Context) ([]string, error) {
	for _, name := range []string{"cluster-secret", "admin.token", "data.key"} {
		secret := make([]byte, 32)
		rand.Read(secret)
		if err := os.WriteFile(filepath.Join(c.dir, name), fmt.Appendf(nil, "%x", secret), 0o600); err != nil {
			return nil, err
		}
	}
	flags := []string{"--log-level", "error"}
	if c.mix.shards > 0 {
		flags = append(flags, "--shards", strconv.Itoa(c.mix.shards))
	}
	if c.mix.packed {
		flags = append(flags, "--pack-leaders")
	}
	if !c.mix.secure {
		return flags, nil
	}
	certs := c.command(ctx, "certs", "create", "--dir", "certs", "--host", "127.0.0.1")
	if out, err := certs.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("create certificates: %w: %s", err, out)
	}
	authority, err := os.ReadFile(filepath.Join(c.dir, "certs/ca.pem"))
	if err != nil {
		return nil, err
	}
	c.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	c.tls.RootCAs.AppendCertsFromPEM(authority)
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		return nil, err
	}
	archive := filepath.Join(c.dir, "archive")
	return append(flags, "--tls-cert", "certs/server.pem", "--tls-key", "certs/server-key.pem",
		"--admin-token-file", "admin.token", "--encryption-key-file", "data.key",
		"--archive-to", archive, "--archive-recipient", key.Recipient().String()), os.Mkdir(archive, 0o700)
}

// command returns a run of the binary that ignores the caller's Carillon settings.
func (c *cluster) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, *serverBinary, args...)
	cmd.Dir = c.dir
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "CARILLON_") })
	return cmd
}

// stop removes the cluster. After a failure it prints the errors that the nodes have logged.
func (c *cluster) stop(failed bool) {
	if log, err := os.ReadFile(filepath.Join(c.dir, "log")); err == nil && failed {
		_, _ = os.Stderr.Write(log)
	}
	for _, each := range c.clients {
		_ = each.Close()
	}
	for _, node := range c.nodes {
		_ = node.Process.Kill()
	}
	for _, node := range c.nodes {
		_ = node.Wait()
	}
	_ = os.RemoveAll(c.dir)
}

// isFormed reports whether all nodes have joined and every shard has its replicas.
func (c *cluster) isFormed(status *carillonv1.GetClusterResponse) bool {
	isJoining := func(n *carillonv1.Node) bool {
		return !n.Ready || c.mix.nodeCount() == replicas && n.ControlRole != carillonv1.ControlRole_CONTROL_ROLE_VOTER
	}
	isForming := func(s *carillonv1.Shard) bool {
		return !s.Established || s.Degraded || len(s.Replicas) != min(replicas, c.mix.nodeCount())
	}
	return len(status.Nodes) == c.mix.nodeCount() && !slices.ContainsFunc(status.Nodes, isJoining) &&
		!slices.ContainsFunc(status.Shards, isForming)
}

// placeLeaders spreads the leaders evenly from the first node on, or packs them there, and reports whether they already were.
// The controller would do so only after a minute.
func (c *cluster) placeLeaders(ctx context.Context, status *carillonv1.GetClusterResponse) bool {
	moves, led := map[string][]uint32{}, map[string]int{}
	for _, s := range status.Shards {
		to := slices.MinFunc(s.Replicas, func(a, b string) int {
			return cmp.Or(cmp.Compare(led[a], led[b]), cmp.Compare(a, b))
		})
		led[to]++
		if c.mix.packed {
			to = "n0"
		}
		if s.Leader != to {
			moves[to] = append(moves[to], s.Id)
		}
	}
	for to, shards := range moves {
		_, _ = c.admin.TransferLeader(ctx, &carillonv1.TransferLeaderRequest{Shards: shards, To: to}) // the next status shows the outcome
	}
	return len(moves) == 0 && len(led) == min(len(status.Shards), len(status.Nodes))
}

// await polls the cluster's status until ok accepts it. After the limit it returns the last status and an error.
func (c *cluster) await(
	ctx context.Context, limit time.Duration, ok func(*carillonv1.GetClusterResponse) bool,
) (status *carillonv1.GetClusterResponse, err error) {
	if until(ctx, limit, 200*time.Millisecond, func() bool {
		status, err = c.admin.GetCluster(ctx, &carillonv1.GetClusterRequest{})
		return err == nil && status.UncountedShards == 0 && ok(status)
	}) {
		return status, nil
	}
	return status, errors.Join(fmt.Errorf("timed out after %s", limit), err)
}

// connect returns a client with its own connections. It uses the token only if the mix is secure.
func (c *cluster) connect(token client.Option) (*client.Client, error) {
	options := []client.Option{client.WithLogger(slog.New(slog.DiscardHandler))}
	if c.mix.secure {
		options = append(options, client.WithTLS(c.tls.Clone()), token)
	}
	first := 0
	if *rotate {
		first = len(c.clients) % len(c.addresses)
	}
	one, err := client.New(strings.Join(slices.Concat(c.addresses[first:], c.addresses[:first]), ","), options...)
	if err == nil {
		c.clients = append(c.clients, one)
	}
	return one, err
}

// connectAll returns n connected clients that have a role.
func (c *cluster) connectAll(ctx context.Context, n int, role carillonv1.Role) (all []*client.Client, err error) {
	var token *carillonv1.CreateTokenResponse
	if c.mix.secure {
		grant := &carillonv1.Grant{Role: role, Tenants: []string{"*"}, Queues: []string{"*"}}
		request := &carillonv1.CreateTokenRequest{Name: strings.ToLower(role.String()), Grants: []*carillonv1.Grant{grant}}
		if token, err = c.admin.CreateToken(ctx, request); err != nil {
			return nil, err
		}
	}
	for range n {
		one, err := c.connect(client.WithToken(token.GetSecret()))
		if err != nil {
			return nil, err
		}
		if !until(ctx, 5*time.Second, 50*time.Millisecond, func() bool { _, err = one.WhoAmI(ctx); return err == nil }) {
			return nil, err
		}
		all = append(all, one)
	}
	return all, nil
}

// usage is what the servers have used so far.
type usage struct {
	cpu             []time.Duration // of each node
	entries, epochs uint64          // of all shards together
}

func (c *cluster) usage(ctx context.Context) (u usage, err error) {
	u.cpu = make([]time.Duration, len(c.nodes))
	for i, node := range c.nodes {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", node.Process.Pid))
		if err != nil {
			return u, err
		}
		_, rest, _ := strings.Cut(string(stat), ") ")
		fields := strings.Fields(rest)
		if fields[0] == "Z" {
			return u, errors.New("a node has exited")
		}
		for _, field := range fields[11:13] { // utime and stime, in hundredths of a second
			ticks, _ := strconv.Atoi(field)
			u.cpu[i] += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	status, err := c.admin.GetCluster(ctx, &carillonv1.GetClusterRequest{})
	for _, s := range status.GetShards() {
		u.entries += s.AppliedIndex
		u.epochs += s.Epoch
	}
	return u, err
}

// until polls done until it is true, and reports whether that happened within the limit.
func until(ctx context.Context, limit, every time.Duration, done func() bool) bool {
	for end := time.Now().Add(limit); !done(); time.Sleep(every) {
		if ctx.Err() != nil || time.Now().After(end) {
			return false
		}
	}
	return true
}
