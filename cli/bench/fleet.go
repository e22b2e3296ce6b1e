package bench

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/internal/launch"
)

const (
	startLimit = 2 * time.Minute  // a large store opens slowly
	stopLimit  = 60 * time.Second // time allowed to exit after SIGTERM
)

// fleet manages the server processes under test: a single node, or a cluster on this machine.
type fleet struct {
	dir string
	// temporary is set if close removes dir.
	temporary bool
	nodes     []*launch.Server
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
	f.nodes = []*launch.Server{{Binary: binary, Dir: filepath.Join(dir, "data"), Addr: launch.AnyPort}}
	if n != 1 {
		cluster, err := launch.NewCluster(binary, dir, n)
		if err != nil {
			return nil, errors.Join(err, f.close())
		}
		f.nodes = cluster.Nodes
	}
	if shards != 0 {
		for _, s := range f.nodes {
			s.Args = append(s.Args, "--shards", strconv.Itoa(shards))
		}
	}
	return f, nil
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // it never fails, and fills b
	return b
}

// start starts all nodes, with their existing data after kill, and waits until each is ready.
func (f *fleet) start(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	for _, s := range f.nodes {
		group.Go(func() error {
			if err := s.Start(); err != nil {
				return err
			}
			a := newPlainAPI(f.endpoint(s), 1)
			defer a.close()
			return s.Explain(s.AwaitReady(ctx, startLimit, a.direct, f.scheme))
		})
	}
	if err := group.Wait(); err != nil {
		return fmt.Errorf("start server: %w", err)
	}
	return nil
}

// kill kills all server processes immediately.
func (f *fleet) kill() error {
	var errs []error
	for _, s := range f.nodes {
		if err := s.Kill(); err != nil {
			errs = append(errs, fmt.Errorf("kill server: %w", err))
		}
	}
	return errors.Join(errs...)
}

// close shuts the servers down gracefully and removes a temporary directory.
func (f *fleet) close() error {
	group := new(errgroup.Group)
	for _, s := range f.nodes {
		if s.Process == nil {
			continue
		}
		group.Go(func() error {
			if err := s.Stop(stopLimit); err != nil {
				return fmt.Errorf("stop server: %w", s.Explain(err))
			}
			return nil
		})
	}
	if !f.temporary {
		return group.Wait()
	}
	return errors.Join(group.Wait(), os.RemoveAll(f.dir))
}

func (f *fleet) pids() (pids []int) {
	for _, s := range f.nodes {
		pids = append(pids, s.Cmd.Process.Pid)
	}
	return pids
}

// endpoint returns an administrator's endpoint for some of the fleet's nodes.
func (f *fleet) endpoint(nodes ...*launch.Server) endpoint {
	e := endpoint{tls: f.tls, token: f.adminToken}
	for _, s := range nodes {
		e.bases = append(e.bases, f.scheme+"://"+s.Addr)
	}
	return e
}
