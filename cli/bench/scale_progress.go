package bench

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

const (
	progressFile = "progress.json"
	// scaleSteps is the number of steps for each size.
	scaleSteps = 6
)

// scaleProgress is what a scale run needs to continue after an interruption. It is saved beside the server's data before each
// chunk of jobs and after each step.
type scaleProgress struct {
	// Flags are those that determine what is stored and measured.
	Flags string `json:"flags"`
	// EmptyBytes is the disk use before the first job.
	EmptyBytes int64 `json:"empty_bytes"`
	// Pending counts the jobs of the finished chunks, and NextDue is when those of the next chunk begin.
	Pending int       `json:"pending"`
	NextDue time.Time `json:"next_due"`
	// Chunk is the chunk that is being created, if any.
	Chunk *chunk `json:"chunk,omitempty"`
	// Probes is an upper bound on the further jobs that were created to measure lateness and restarts.
	Probes int `json:"probes"`
	// Results has an element for each size. Steps counts the finished steps of all sizes.
	Results []Result `json:"results"`
	Steps   int      `json:"steps"`
}

// chunk determines a set of stored jobs, so that creating it again adds only those that are missing.
type chunk struct {
	N     int       `json:"n"`
	Seed  uint64    `json:"seed"`
	Began time.Time `json:"began"`
}

// openProgress returns the progress in dir, or begins a run if dir is empty. It refuses any other directory, which
// might hold a real server's data.
func openProgress(dir string, s *session) (*scaleProgress, error) {
	flags := fmt.Sprintf("--n %d --shards %d --keys %d --rate %d --for %v --hashed-ids=%t", s.n, s.shards, s.keys, s.rate, s.span, s.hashedIDs)
	p := &scaleProgress{}
	data, err := os.ReadFile(filepath.Join(dir, progressFile))
	if errors.Is(err, fs.ErrNotExist) {
		p.Flags, p.NextDue = flags, time.Now().Add(scaleAhead)
		for _, size := range scaleSizes(s.n) {
			p.Results = append(p.Results, s.result(size))
		}
		return p, p.begin(dir)
	}
	if err == nil {
		err = json.Unmarshal(data, p)
	}
	if err == nil && p.Flags != flags && p.Flags != "" {
		return nil, fmt.Errorf("dir: %s holds a run with %s; use those flags, or another directory", dir, p.Flags)
	}
	if err == nil {
		err = p.validate(dir, len(scaleSizes(s.n)))
	}
	if err != nil {
		return nil, fmt.Errorf("dir: read %s in %s: %w; begin again in a new directory", progressFile, dir, err)
	}
	return p, nil
}

// validate checks that a run with the given number of sizes can continue from p.
func (p *scaleProgress) validate(dir string, sizes int) error {
	if p.Flags == "" || len(p.Results) != sizes || p.Steps < 0 || p.Steps > sizes*scaleSteps {
		return errors.New("its flags, results or steps are missing or out of range")
	}
	if _, err := os.Stat(filepath.Join(dir, "data")); err != nil && p.Pending > 0 {
		return fmt.Errorf("the store with its %d jobs is missing: %w", p.Pending, err)
	}
	return nil
}

func (p *scaleProgress) begin(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("dir: %w", err)
	}
	if len(entries) > 0 {
		return fmt.Errorf("dir: %s is not empty and has no %s; use a new directory", dir, progressFile)
	}
	return p.save(dir)
}

// save replaces the progress file atomically.
func (p *scaleProgress) save(dir string) error {
	content, err := json.Marshal(p)
	if err == nil {
		err = atomicfile.Write(filepath.Join(dir, progressFile), append(content, '\n'), 0o666)
	}
	if err != nil {
		return fmt.Errorf("save progress: %w", err)
	}
	return nil
}
