//go:build linux

package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/carillon-scheduler/carillon/integration/bench/internal/probe"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

// effort is the length of the measurements.
type effort struct {
	// window is how long a program repeats a call for the measurement.
	window time.Duration
	// backlogDivisor reduces the number of jobs in a drain.
	backlogDivisor int
}

var (
	fullEffort  = effort{time.Second, 1}
	quickEffort = effort{200 * time.Millisecond, 4}
)

// runner gives each run new servers, except that consecutive rows with the same dataset share one.
type runner struct {
	effort  effort
	dataset *dataset
	shared  *servers
	loadErr error
}

func (r *runner) measure(ctx context.Context, row row, via *caller) (figures, error) {
	if row.dataset != r.dataset {
		r.stopShared()
	}
	t := &trial{servers: r.shared, effort: r.effort, via: via}
	if t.servers == nil {
		dir, err := os.MkdirTemp(".", "servers-")
		if err != nil {
			return figures{}, err
		}
		t.servers = &servers{dir: dir}
	}
	if row.dataset == nil {
		defer t.servers.stop()
	} else if r.shared == nil {
		r.dataset, r.shared = row.dataset, t.servers
		r.loadErr = row.dataset.prepare(ctx, t.servers)
	}
	if r.loadErr != nil {
		return figures{}, fmt.Errorf("store the input: %w", r.loadErr)
	}
	defer t.stopClients()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	return row.run(ctx, t)
}

func (r *runner) stopShared() {
	if r.shared != nil {
		r.shared.stop()
	}
	r.dataset, r.shared, r.loadErr = nil, nil, nil
}

// trial is one run of a row through one interface. It owns the client processes.
type trial struct {
	*servers
	effort
	via     *caller
	clients []*launch.Process
	// otherClientCPU is the CPU time of the commands that have ended, and of the requests that this process has made as a client.
	otherClientCPU time.Duration
}

// startServers starts what the interface connects to.
func (t *trial) startServers(ctx context.Context) error {
	if t.via.unfinishedInRedis != "" {
		return t.startRedis(ctx, t.via.unfinishedInRedis)
	}
	return t.startNode(ctx)
}

// command returns a command in its own process group, which is killed when ctx ends.
func (t *trial) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env = slices.Concat(os.Environ(), t.env, []string{"OUTBOX=" + t.outboxFile()})
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	return cmd
}

// startClient starts a process that runs until stopClients.
func (t *trial) startClient(cmd *exec.Cmd) (*launch.Process, error) {
	p, err := launch.Start(cmd)
	if err == nil {
		t.clients = append(t.clients, p)
	}
	return p, err
}

// startWorker starts the interface's worker with the given further arguments.
func (t *trial) startWorker(ctx context.Context, args ...string) error {
	_, err := t.startClient(t.command(ctx, append(strings.Fields(t.via.worker), args...)...))
	return err
}

func (t *trial) stopClients() {
	for _, p := range t.clients {
		if !p.HasExited() {
			_ = p.Cmd.Cancel() // It may be exiting.
		}
		<-p.Exited
	}
	t.clients = nil
}

// checkProcesses fails if a server or a client has exited.
func (t *trial) checkProcesses() error {
	for _, p := range slices.Concat(t.processes, t.clients) {
		if p.HasExited() {
			return exitError(p)
		}
	}
	return nil
}

func exitError(p *launch.Process) error {
	return fmt.Errorf("%s ended (%v): %s", p.Cmd.Args[0], p.Wait(), lastLine(p))
}

func lastLine(p *launch.Process) string {
	output := strings.TrimSpace(p.Log.Tail(500))
	return output[strings.LastIndexByte(output, '\n')+1:]
}

// repeater repeats a call for a while, but at least once, and returns the duration of each call in seconds.
type repeater func(window time.Duration) ([]float64, error)

// startProgram starts the interface's program. The package comment describes the protocol.
func (t *trial) startProgram(ctx context.Context, operation string, size int) (repeater, error) {
	cmd := t.command(ctx, append(strings.Fields(t.via.program), operation, strconv.Itoa(size))...)
	input, inputErr := cmd.StdinPipe()
	output, outputErr := cmd.StdoutPipe()
	if err := errors.Join(inputErr, outputErr); err != nil {
		return nil, err
	}
	p, err := t.startClient(cmd)
	lines := bufio.NewReader(output)
	return func(window time.Duration) (durations []float64, err error) {
		_, _ = fmt.Fprintln(input, window.Seconds()) // If this fails, so does the read.
		line, err := lines.ReadBytes('\n')
		if err != nil {
			<-p.Exited
			return nil, errors.Join(ctx.Err(), exitError(p))
		}
		err = json.Unmarshal(line, &durations)
		return durations, err
	}, err
}

// repeating returns the repeater of a call that this process makes.
func repeating(call func() error) repeater {
	return func(window time.Duration) (durations []float64, err error) {
		for end := time.Now().Add(window); len(durations) == 0 || time.Now().Before(end); {
			began := time.Now()
			if err := call(); err != nil {
				return nil, err
			}
			durations = append(durations, time.Since(began).Seconds())
		}
		return durations, nil
	}
}

// execute runs a command line, which has no quotes, and returns its standard output.
func (t *trial) execute(ctx context.Context, line string) (string, error) {
	var output strings.Builder
	cmd := t.command(ctx, strings.Fields(line)...)
	cmd.Stdout = &output
	p, err := launch.Start(cmd)
	if err != nil {
		return "", err
	}
	if p.Wait() != nil {
		return "", errors.Join(ctx.Err(), exitError(p))
	}
	t.otherClientCPU += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	return output.String(), nil
}

// call makes an HTTP request to Carillon as a client, and returns the response's body. The route is a method and a path.
func (t *trial) call(ctx context.Context, route, body string) (string, error) {
	before := probe.CPU(os.Getpid())
	method, path, _ := strings.Cut(route, " ")
	response, err := request(ctx, method, t.url+path, body)
	t.otherClientCPU += probe.CPU(os.Getpid()) - before
	return response, err
}

func request(ctx context.Context, method, url, body string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	req.Header.Set("Content-Type", "application/json")
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s: %.200s", method, req.URL.Path, res.Status, text)
	}
	return string(text), err
}
