package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"
	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/cli/internal/clusterinit"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/cli/internal/serve"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

const (
	// localStop is how long the nodes of a local cluster may take to stop.
	localStop = 30 * time.Second
	// localLine is the maximum length of a printed log line, in bytes.
	localLine = 64 << 10
)

// clusterLocalCommand runs a whole cluster on this machine, to try it out.
func clusterLocalCommand() *cmd.Command {
	return &cmd.Command{
		Name: "local", Usage: "Run a trial cluster on this machine until Ctrl-C",
		Description: "Starts each node as a separate 'carillon serve' process and prints the logs, each line prefixed with the\n" +
			"node's name. If a node exits or is killed, you can restart it with the command that is printed at startup.\n" +
			"Running this command again with the same directory restarts the same cluster.\n\n" +
			"With --secure, it keeps certificates, an admin token and an encryption key in the directory, and prints the\n" +
			"environment variables for clients on standard output.",
		Examples: `# Run three nodes on ports 7070 to 7072.
			carillon cluster local --nodes 3 --port 7070`,
		Flags: []flags.Flag{
			flags.String("data", "`DIRECTORY` that holds the nodes' data directories").Default("carillon-cluster"),
			flags.Int("nodes", "`NUMBER` of nodes, 3 to 9").Default(3),
			flags.Int("port", "`PORT` of the first node; the other nodes use the following ports").Default(7070),
			flags.LogLevel,
			flags.Bool("secure", "Use TLS, enforce authentication and encrypt the stored jobs"),
		},
		UntilStopped: true, Action: cmd.Plain(func(c *cli.Context) error {
			nodes, port := c.Int("nodes"), c.Int("port")
			if nodes < 3 || nodes > 9 {
				return exit.Usagef(c, "--nodes must be 3 to 9, is %d", nodes)
			}
			if port < 1 || port+nodes > 65536 {
				return exit.Usagef(c, "--port must be 1 to %d, is %d", 65536-nodes, port)
			}
			l := &local{dir: c.String("data"), secure: c.Bool("secure"), environment: c.App.Writer, out: c.App.ErrWriter}
			ctx, stop := serve.UntilHangup(c.Context)
			defer stop()
			return l.run(ctx, nodes, port, c.String("log-level"))
		}),
	}
}

// local runs a cluster of subprocesses. Each node has its own goroutines, and mu serializes their writes to out.
type local struct {
	dir    string
	secure bool
	// environment receives the variables for the clients of a secure cluster.
	environment io.Writer

	mu  sync.Mutex
	out io.Writer
}

func (l *local) run(ctx context.Context, nodes, port int, level string) error {
	if err := l.checkSecurity(); err != nil {
		return err
	}
	if err := os.MkdirAll(l.dir, 0o700); err != nil {
		return fmt.Errorf("create directory: %w", err)
	}
	secret := filepath.Join(l.dir, "secret")
	if err := clusterinit.MakeSecret(secret); err != nil {
		return err
	}
	binary, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find own executable: %w", err)
	}
	var addrs, peers, security []string
	for i := range nodes {
		addrs = append(addrs, fmt.Sprintf("127.0.0.1:%d", port+i))
		peers = append(peers, fmt.Sprintf("n%d=%s", i+1, addrs[i]))
	}
	if l.secure {
		if security, err = l.prepareSecurity(addrs); err != nil {
			return err
		}
	}
	group := new(errgroup.Group)
	for i := range nodes {
		name := fmt.Sprintf("n%d", i+1)
		args := []string{
			"serve", "--name", name, "--data", filepath.Join(l.dir, name), "--listen", addrs[i],
			"--peers", strings.Join(peers, ","), "--cluster-secret-file", secret, "--log-level", level,
		}
		args = append(args, security...)
		l.print(name, output.ShellWords(append([]string{binary}, args...)...))
		group.Go(func() error { return l.node(ctx, name, binary, args) })
	}
	return group.Wait()
}

// node runs one node until ctx is cancelled or the process exits. The other nodes keep running if it exits.
func (l *local) node(ctx context.Context, name, binary string, args []string) error {
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Cancel = func() error { return launch.Terminate(cmd.Process) }
	cmd.WaitDelay = localStop
	cmd.SysProcAttr = serve.OwnGroup()
	read, write := io.Pipe()
	cmd.Stdout, cmd.Stderr = write, write
	if err := cmd.Start(); err != nil {
		err = fmt.Errorf("start %s: %w", name, err)
		l.print(name, err.Error()) // the error is returned only after the other nodes exit, so print it now
		return err
	}
	copied := new(errgroup.Group)
	copied.Go(func() error { return l.copyLines(name, read) })
	err := cmd.Wait()
	_ = write.Close() // never fails
	if err := copied.Wait(); err != nil {
		return fmt.Errorf("read log of %s: %w", name, err)
	}
	if ctx.Err() != nil {
		return nil
	}
	if err == nil {
		l.print(name, "the node stopped")
		return nil
	}
	l.print(name, "the node exited: "+err.Error())
	return nil
}

// copyLines prints a node's log, truncating lines longer than localLine.
func (l *local) copyLines(name string, log io.Reader) error {
	lines := bufio.NewReaderSize(log, localLine)
	for isRest := false; ; {
		line, isCut, err := lines.ReadLine()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if !isRest {
			l.print(name, string(line))
		}
		isRest = isCut
	}
}

// print writes one line with the node's name before it.
func (l *local) print(name, line string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	// A closed terminal must not stop the cluster.
	_ = output.Linef(l.out, "%-3s| %s", name, line)
}
