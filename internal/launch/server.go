package launch

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// AnyPort is the listen address that picks a free loopback port.
const AnyPort = "127.0.0.1:0"

// Server is a node that runs as `carillon serve`. After its process has exited, Start restarts it with the same address and data.
type Server struct {
	Binary, Dir, Addr string
	// Args are the flags besides --data and --listen.
	Args []string
	// Process is the latest run, or nil before the first.
	*Process
}

// Cluster is the nodes n1, n2 and so on, which form a cluster when they are started.
type Cluster struct {
	Nodes []*Server
	// Peers and SecretFile are the values of --peers and --cluster-secret-file.
	Peers, SecretFile string
}

// NewCluster prepares n nodes with their data and secret in dir, and reserves their addresses. Each node also gets args.
func NewCluster(binary, dir string, n int, args ...string) (*Cluster, error) {
	c := &Cluster{SecretFile: filepath.Join(dir, "secret")}
	if err := os.WriteFile(c.SecretFile, []byte(rand.Text()+rand.Text()), 0o600); err != nil {
		return nil, fmt.Errorf("write cluster secret: %w", err)
	}
	var peers []string
	for i := range n {
		addr, err := FreeAddr()
		if err != nil {
			return nil, err
		}
		name := fmt.Sprint("n", i+1)
		peers = append(peers, name+"="+addr)
		c.Nodes = append(c.Nodes, &Server{Binary: binary, Dir: filepath.Join(dir, name), Addr: addr, Args: []string{"--name", name}})
	}
	c.Peers = strings.Join(peers, ",")
	for _, s := range c.Nodes {
		s.Args = append(append(s.Args, "--peers", c.Peers, "--cluster-secret-file", c.SecretFile), args...)
	}
	return c, nil
}

// Command returns the command that runs the server.
func (s *Server) Command() *exec.Cmd {
	return exec.Command(s.Binary, append([]string{"serve", "--data", s.Dir, "--listen", s.Addr}, s.Args...)...)
}

// Start starts the server without waiting for it. The functions in prepare may change the command first.
func (s *Server) Start(prepare ...func(*exec.Cmd)) error {
	// AwaitAddress must not read the address of an earlier run.
	if err := os.Remove(s.AddressFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	cmd := s.Command()
	for _, change := range prepare {
		change(cmd)
	}
	p, err := Start(cmd)
	if err == nil {
		s.Process = p
	}
	return err
}

// AddressFile returns the path to which the server writes its address when it first becomes ready.
func (s *Server) AddressFile() string { return filepath.Join(s.Dir, "address") }

// AwaitAddress waits until the server has written its address, and sets Addr to it.
func (s *Server) AwaitAddress(ctx context.Context, timeout time.Duration) error {
	return s.await(ctx, timeout, 2*time.Millisecond, func(context.Context) error {
		text, _ := os.ReadFile(s.AddressFile())
		if len(text) == 0 {
			return errors.New("the process is not listening")
		}
		s.Addr = strings.TrimSpace(string(text))
		return nil
	})
}

// AwaitReady waits for the server's address, and then until /readyz succeeds. The timeout applies to each.
func (s *Server) AwaitReady(ctx context.Context, timeout time.Duration, client HTTPClient, scheme string) error {
	if err := s.AwaitAddress(ctx, timeout); err != nil {
		return err
	}
	return s.Await(ctx, timeout, Probe(client, scheme+"://"+s.Addr+"/readyz", http.StatusOK))
}

// HTTPClient is an [http.Client], or a wrapper that adds credentials.
type HTTPClient interface {
	Do(*http.Request) (*http.Response, error)
}

// Probe returns a function for Await or Poll that succeeds when a GET of url has the wanted status.
func Probe(client HTTPClient, url string, want int) func(context.Context) error {
	return func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
		if err != nil {
			return err
		}
		res, err := client.Do(req)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		body, _ := io.ReadAll(res.Body) // only for the message
		if res.StatusCode != want {
			return fmt.Errorf("%s responds with %s %s, want %d", url, res.Status, body, want)
		}
		return nil
	}
}
