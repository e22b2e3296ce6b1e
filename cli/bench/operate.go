package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
)

// verify records how long `carillon cluster verify` takes. It returns an error if the store is not consistent.
func (s *session) verify(ctx context.Context, r *Result) error {
	s.log.Info("verifying the store")
	start := time.Now()
	if _, err := s.fleet.command(ctx, "cluster", "verify"); err != nil {
		return err
	}
	r.VerifySeconds = rounded(time.Since(start).Seconds())
	return nil
}

// backUp records the duration and size of a backup without a rate limit, and compares its number of jobs with the acknowledged
// ones, which it may exceed by uncounted. It removes the backup again.
func (s *session) backUp(ctx context.Context, r *Result, uncounted int) (err error) {
	s.log.Info("taking a backup")
	dir := filepath.Join(s.fleet.dir, "backup")
	if err := os.RemoveAll(dir); err != nil { // left by a run that was killed
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	start := time.Now()
	out, err := s.fleet.command(ctx, "backup", "create", "--to", dir, "--rate", "0", "-o", "json")
	if err != nil {
		return err
	}
	r.BackupSeconds = rounded(time.Since(start).Seconds())
	var backup struct{ Jobs, Bytes int }
	if err := json.Unmarshal(out, &backup); err != nil {
		return fmt.Errorf("read the output of backup create: %w", err)
	}
	r.BackupBytesPerJob = ratio(float64(backup.Bytes), float64(backup.Jobs))
	if want, _ := s.print.read(); backup.Jobs < want || backup.Jobs > want+uncounted {
		r.judge(tally{
			lost: max(0, want-backup.Jobs), duplicates: max(0, backup.Jobs-want-uncounted),
			examples: []string{fmt.Sprintf("the backup has %d jobs, but %d were acknowledged", backup.Jobs, want)},
		})
	}
	return nil
}

// command runs a carillon client command against the fleet's first node and returns its standard output. The user's connection
// settings are not passed on, since they are for other servers.
func (f *fleet) command(ctx context.Context, args ...string) ([]byte, error) {
	node := f.nodes[0]
	cmd := exec.CommandContext(ctx, node.Binary, append(args, "--addr", f.scheme+"://"+node.Addr)...)
	cmd.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "CARILLON_") })
	stderr := new(launch.Log)
	cmd.Stderr = stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("carillon %s: %w: %s%s", strings.Join(args, " "), err, bytes.TrimSpace(out), stderr.Tail(8<<10))
	}
	return out, nil
}
