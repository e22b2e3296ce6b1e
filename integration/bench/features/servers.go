//go:build linux

package main

import (
	"context"
	"fmt"
	"math"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/integration/bench/internal/probe"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

const startTimeout = time.Minute

// servers is a running Carillon cluster or Redis. Its zero value has no servers, as the rows that import an SDK need.
type servers struct {
	dir       string
	processes []*launch.Process
	// env tells clients how to connect.
	env []string
	// url is the first Carillon node's, without any delay.
	url      string
	counters []func(context.Context) (counts, error)
	cleanups []func()
	// directCalls numbers the calls of all rows that share these servers.
	directCalls int
}

// counts is what the servers have counted so far.
type counts struct {
	created, succeeded, failedAttempts float64
	// requests is NaN for Redis, which also counts the commands inside scripts.
	requests float64
}

// unfinished includes dead letters, so a job that fails never seems to be finished.
func (c counts) unfinished() int { return int(c.created - c.succeeded) }

func (s *servers) count(ctx context.Context) (sum counts, err error) {
	for _, counter := range s.counters {
		c, err := counter(ctx)
		if err != nil {
			return sum, fmt.Errorf("read the server's counters: %w", err)
		}
		sum.created += c.created
		sum.succeeded += c.succeeded
		sum.failedAttempts += c.failedAttempts
		sum.requests += c.requests
	}
	return sum, nil
}

func (s *servers) stop() {
	for _, p := range s.processes {
		_ = p.Kill() // It may have crashed.
	}
	for _, cleanup := range s.cleanups {
		cleanup()
	}
	_ = os.RemoveAll(s.dir)
}

func (s *servers) startNode(ctx context.Context) error {
	node := &launch.Server{Binary: "carillon", Dir: filepath.Join(s.dir, "data"), Addr: launch.AnyPort}
	if err := s.startCarillon(ctx, node); err != nil {
		return err
	}
	s.env = []string{"CARILLON_ADDR=" + node.Addr}
	return nil
}

// startDelayedCluster starts three nodes. Both their peers and their clients reach them through proxies.
func (s *servers) startDelayedCluster(ctx context.Context, roundTrip time.Duration) error {
	cluster, err := launch.NewCluster("carillon", s.dir, 3)
	if err != nil {
		return err
	}
	var proxies, peers []string
	for i, node := range cluster.Nodes {
		proxy, stop, err := startDelayingProxy(node.Addr, roundTrip)
		if err != nil {
			return err
		}
		s.cleanups = append(s.cleanups, stop)
		proxies = append(proxies, proxy)
		peers = append(peers, fmt.Sprintf("n%d=%s", i+1, proxy))
	}
	for i, node := range cluster.Nodes {
		node.Args[slices.Index(node.Args, cluster.Peers)] = strings.Join(peers, ",")
		node.Args = append(node.Args, "--advertise", proxies[i])
	}
	if err := s.startCarillon(ctx, cluster.Nodes...); err != nil {
		return err
	}
	target := strings.Join(proxies, ",")
	s.env = []string{"CARILLON_ADDR=" + target}
	return launch.Poll(ctx, startTimeout, 200*time.Millisecond, func(ctx context.Context) error { return probe.Replicas(ctx, target, 3) })
}

func (s *servers) startCarillon(ctx context.Context, nodes ...*launch.Server) error {
	for _, node := range nodes {
		if err := node.Start(launch.KillWithParent); err != nil {
			return err
		}
		s.processes = append(s.processes, node.Process)
	}
	for _, node := range nodes {
		if err := node.AwaitReady(ctx, startTimeout, http.DefaultClient, "http"); err != nil {
			return node.Explain(err)
		}
		s.counters = append(s.counters, func(ctx context.Context) (counts, error) {
			metrics, err := request(ctx, "GET", "http://"+node.Addr+"/metrics", "")
			return parseMetrics(metrics), err
		})
	}
	s.url = "http://" + nodes[0].Addr
	return nil
}

func parseMetrics(metrics string) (c counts) {
	for line := range strings.SplitSeq(metrics, "\n") {
		series, text, _ := strings.Cut(line, " ")
		value, _ := strconv.ParseFloat(text, 64)
		switch name, labels, _ := strings.Cut(series, "{"); {
		case name == "carillon_jobs_accepted_total":
			c.created += value
		case name == "carillon_rpc_seconds_count":
			c.requests += value
		case name != "carillon_queue_attempts_total" || strings.Contains(labels, `outcome="other"`):
			// The other outcomes are releases and suspensions.
		case strings.Contains(labels, `outcome="succeeded"`):
			c.succeeded += value
		default:
			c.failedAttempts += value
		}
	}
	return c
}

// startRedis starts a Redis that syncs every write, as Carillon does. unfinished is a Lua expression that counts the peer's jobs.
func (s *servers) startRedis(ctx context.Context, unfinished string) error {
	address, err := launch.FreeAddr()
	if err != nil {
		return err
	}
	host, port, _ := net.SplitHostPort(address)
	cmd := exec.Command("redis-server", "--bind", host, "--port", port, "--dir", s.dir,
		"--appendonly", "yes", "--appendfsync", "always", "--save", "")
	launch.KillWithParent(cmd)
	redis, err := launch.Start(cmd)
	if err != nil {
		return err
	}
	s.processes = append(s.processes, redis)
	s.env = []string{"REDIS_PORT=" + port}
	s.counters = append(s.counters, func(ctx context.Context) (counts, error) {
		reply, err := exec.CommandContext(ctx, "redis-cli", "-h", host, "-p", port, "EVAL", "return "+unfinished, "0").Output()
		if err != nil {
			return counts{}, err
		}
		jobs, err := strconv.ParseFloat(strings.TrimSpace(string(reply)), 64)
		return counts{created: jobs, requests: math.NaN()}, err
	})
	return redis.Await(ctx, startTimeout, func(ctx context.Context) error {
		_, err := s.count(ctx)
		return err
	})
}
