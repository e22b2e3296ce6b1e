package main

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"
)

func (c *cluster) pprofAddress(node int) string {
	return fmt.Sprint("127.0.0.1:", *port+c.mix.nodeCount()+node)
}

// profile starts to record each node's CPU profile, if -profiles is set. The returned function waits for the files.
func (c *cluster) profile(ctx context.Context, phase string, length time.Duration) (wait func() error) {
	var group errgroup.Group
	for i := 0; i < len(c.nodes) && *profiles != ""; i++ {
		file := filepath.Join(*profiles, fmt.Sprintf("%s-%s-n%d.pprof", c.mix.name, phase, i))
		url := fmt.Sprintf("http://%s/debug/pprof/profile?seconds=%.0f", c.pprofAddress(i), length.Seconds())
		group.Go(exec.CommandContext(ctx, "curl", "-sf", "--create-dirs", "-o", file, url).Run)
	}
	return group.Wait
}
