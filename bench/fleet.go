package bench

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/internal/base/freeport"
)

// fleet manages the server processes under test: a single node, or a cluster on this machine.
type fleet struct {
	dir string
	// temporary is set if close removes dir.
	temporary bool
	nodes     []*server
	// scheme, tls and adminToken say how to call the nodes. secure changes them.
	scheme     string
	tls        *tls.Config
	adminToken string
}

// newFleet prepares n nodes. An empty binary selects this executable, an empty dir a temporary directory, and
// 0 shards the server's default.
func newFleet(binary, dir string, n, shards int) (f *fleet, err error) {
	if binary == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, fmt.Errorf("find own executable: %w", err)
		}
		binary = self
	}
	temporary := dir == ""
	if temporary {
		dir, err = os.MkdirTemp("", "carillon-bench-")
	} else {
		err = os.MkdirAll(dir, 0o700)
	}
	if err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	f = &fleet{dir: dir, temporary: temporary, scheme: "http"}
	if n == 1 {
		f.nodes = []*server{{binary: binary, dir: filepath.Join(dir, "data"), addr: "127.0.0.1:0", output: &tail{}}}
	} else if err := f.cluster(binary, n); err != nil {
		return nil, errors.Join(err, f.close())
	}
	if shards != 0 {
		for _, s := range f.nodes {
			s.args = append(s.args, "--shards", strconv.Itoa(shards))
		}
	}
	return f, nil
}

// cluster generates the cluster secret and an address for each node.
func (f *fleet) cluster(binary string, n int) error {
	secret := filepath.Join(f.dir, "secret")
	if err := os.WriteFile(secret, []byte(hex.EncodeToString(randomBytes(32))), 0o600); err != nil {
		return fmt.Errorf("write cluster secret: %w", err)
	}
	var addrs, peers []string
	for i := range n {
		addr, err := freeport.Addr()
		if err != nil {
			return err
		}
		addrs = append(addrs, addr)
		peers = append(peers, fmt.Sprintf("n%d=%s", i+1, addr))
	}
	for i, addr := range addrs {
		name := fmt.Sprintf("n%d", i+1)
		f.nodes = append(f.nodes, &server{
			binary: binary, dir: filepath.Join(f.dir, name), addr: addr, output: &tail{},
			args: []string{"--name", name, "--peers", strings.Join(peers, ","), "--cluster-secret-file", secret},
		})
	}
	return nil
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // it never fails, and fills b
	return b
}

// start starts all nodes and waits until each is ready.
func (f *fleet) start(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, s := range f.nodes {
		group.Go(func() error {
			if err := s.start(ctx); err != nil {
				return err
			}
			return s.ready(ctx, f.endpoint(s))
		})
	}
	return group.Wait()
}

// kill kills all server processes immediately. restart starts them again with their existing data.
func (f *fleet) kill() error {
	var errs []error
	for _, s := range f.nodes {
		errs = append(errs, s.kill())
	}
	return errors.Join(errs...)
}

func (f *fleet) restart(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, s := range f.nodes {
		group.Go(func() error { return s.start(ctx) })
	}
	return group.Wait()
}

// close shuts the servers down gracefully and removes a temporary directory.
func (f *fleet) close() error {
	group := new(errgroup.Group)
	for _, s := range f.nodes {
		group.Go(s.stop)
	}
	if !f.temporary {
		return group.Wait()
	}
	return errors.Join(group.Wait(), os.RemoveAll(f.dir))
}

func (f *fleet) pids() (pids []int) {
	for _, s := range f.nodes {
		pids = append(pids, s.pid())
	}
	return pids
}

// endpoint returns an administrator's endpoint for some of the fleet's nodes.
func (f *fleet) endpoint(nodes ...*server) endpoint {
	e := endpoint{tls: f.tls, token: f.adminToken}
	for _, s := range nodes {
		e.bases = append(e.bases, f.scheme+"://"+s.addr)
	}
	return e
}
