package testdb

import (
	"context"
	"database/sql"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/dburl"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

const startTimeout = 2 * time.Minute

// server is a database server with its own directory.
type server struct {
	dir, port string
	// url lacks only the name of a database.
	url   string
	admin *sql.DB
	// stop ends the process and waits for it.
	stop func()
	// start starts it again, with the same files and port.
	start func() error
}

// servers has every *server as a key.
var servers sync.Map

// Stop ends the servers that this process has started, and deletes their files. Call it after all tests have ended.
func Stop() {
	for key := range servers.Range {
		s := key.(*server)
		s.stop()
		_ = os.RemoveAll(s.dir)
	}
}

func startPostgreSQL() (*server, error) {
	s, err := newServer("postgres://postgres@")
	if err != nil {
		return nil, err
	}
	if err := s.run("initdb", "--pgdata=data", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync"); err != nil {
		return nil, err
	}
	return s, s.serve("postgres", syscall.SIGQUIT, "postgres", "-D", "data", "-h", "127.0.0.1", "-p", s.port, "-k", "", "-N", "200")
}

func startMySQL() (*server, error) {
	s, err := newServer("mysql://root@")
	if err != nil {
		return nil, err
	}
	common := []string{"--no-defaults", "--datadir=" + filepath.Join(s.dir, "data"), "--skip-log-bin", "--performance-schema=OFF"}
	if err := s.run("mysqld", append(common, "--initialize-insecure")...); err != nil {
		return nil, err
	}
	return s, s.serve("mysql", syscall.SIGKILL, "mysqld",
		append(common, "--bind-address=127.0.0.1", "--port="+s.port, "--socket=mysql.sock", "--mysqlx=OFF")...)
}

func newServer(urlPrefix string) (*server, error) {
	address, err := launch.FreeAddr()
	if err != nil {
		return nil, err
	}
	s := &server{url: urlPrefix + address + "/", stop: func() {}}
	_, s.port, _ = net.SplitHostPort(address)
	if s.dir, err = os.MkdirTemp("", "carillon-database-"); err != nil {
		return nil, err
	}
	servers.Store(s, nil)
	return s, giveToServerUser(s.dir)
}

func (s *server) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(program, args...)
	cmd.Dir, cmd.SysProcAttr = s.dir, serverAttributes()
	return cmd
}

func (s *server) run(program string, args ...string) error {
	if out, err := s.command(program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("run %s, which these tests need on PATH: %w\n%s", program, err, out)
	}
	return nil
}

// serve starts the server and waits until it accepts connections to its built-in database.
func (s *server) serve(builtIn string, stopSignal os.Signal, program string, args ...string) (err error) {
	s.start = func() error { return s.serve(builtIn, stopSignal, program, args...) }
	if s.admin, _, err = dburl.Open(s.url + builtIn); err != nil {
		return err
	}
	p, err := launch.Start(s.command(program, args...))
	if err != nil {
		return err
	}
	s.stop = sync.OnceFunc(func() {
		_ = s.admin.Close()
		_ = p.Cmd.Process.Signal(stopSignal)
		<-p.Exited
	})
	return p.Explain(p.Await(context.Background(), startTimeout, s.admin.PingContext))
}
