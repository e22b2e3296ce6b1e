package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/launch"
)

const (
	// examplesArchive holds a release's exampleFiles.
	examplesArchive = "examples.zip"
	// shellExamplesFile holds the shell examples of a release's guides, as a list of shellPage.
	shellExamplesFile = "shell-examples.json"
)

// exampleFiles are the examples of the manual, with the tests that run them as written. They use only documented interfaces.
var exampleFiles = []string{
	"README.md", "docs/guides/*.md",
	"client/*example_test.go", "client/clienttest/example_test.go", "client/durable/example_test.go", "examples/go/*.go",
	"python/pyproject.toml", "python/tests/conftest.py", "python/tests/support.py", "python/tests/test_readme.py",
	"python/tests/test_guide.py", "python/tests/test_django_guide.py", "python/tests/test_durable_recipes.py",
	"typescript/README.md", "typescript/tsconfig.json", "typescript/examples/*",
	"typescript/test/examples.test.ts", "typescript/test/examples.ts", "typescript/test/server.ts",
}

func recordExamples(t *tree, baselines string) error {
	names, err := t.glob(exampleFiles...)
	if err != nil {
		return err
	}
	dir := filepath.Join(t.scratch, "examples")
	for _, name := range names {
		content, err := os.ReadFile(filepath.Join(t.dir, name))
		to := filepath.Join(dir, name)
		if err = errors.Join(err, os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, content, 0o644)); err != nil {
			return err
		}
	}
	return pack(filepath.Join(baselines, examplesArchive), dir)
}

// A shellPage has the code blocks of one page that succeed on a new server, in their order.
type shellPage struct {
	Page   string   `json:"page"`
	Blocks []string `json:"blocks"`
}

var (
	shellBlock = regexp.MustCompile("(?ms)^```sh\n(.*?)^```$")
	// clientCommand matches a command that only calls the local server.
	clientCommand = regexp.MustCompile(
		`^((\./)?carillon (jobs|executions|dead-letters|queues|tenants|pauses|schedule|tasks|workers) |curl [^/]*localhost:7070/)`)
	// elsewhere matches the parts of such a command that would reach another server, run another command or wait for a worker.
	elsewhere = regexp.MustCompile("://|--addr|--context|--follow|[;|`<]|\\$\\(|&&|wait")
)

// isSelfContained reports whether a block consists of client commands that need nothing but a server.
func isSelfContained(block string) bool {
	for _, command := range lines([]byte(strings.ReplaceAll(block, "\\\n", " "))) {
		if !clientCommand.MatchString(command) || elsewhere.MatchString(command) {
			return false
		}
	}
	return true
}

// recordShellExamples saves the self-contained shell examples that the release's binary accepts. The others have placeholders, or refer
// to jobs that a worker would have run.
func recordShellExamples(ctx context.Context, t *tree, baselines string) error {
	binary, err := t.build(ctx)
	if err != nil {
		return err
	}
	names, err := t.glob("docs/guides/*.md", "docs/reference/*.md")
	if err != nil {
		return err
	}
	var pages []shellPage
	for _, name := range names {
		text, err := os.ReadFile(filepath.Join(t.dir, name))
		if err != nil {
			return err
		}
		page := shellPage{Page: name}
		for _, match := range shellBlock.FindAllStringSubmatch(string(text), -1) {
			if isSelfContained(match[1]) {
				page.Blocks = append(page.Blocks, match[1])
			}
		}
		// A block that fails may have had effects, so the page starts again without it.
		for len(page.Blocks) > 0 {
			done, err := page.run(ctx, binary)
			if done == len(page.Blocks) {
				pages = append(pages, page)
				break
			} else if done < 0 {
				return err
			}
			page.Blocks = append(page.Blocks[:done], page.Blocks[done+1:]...)
		}
	}
	text, err := json.MarshalIndent(pages, "", " ")
	return errors.Join(err, os.WriteFile(filepath.Join(baselines, shellExamplesFile), append(text, '\n'), 0o644))
}

// shellClock is the time at which the examples run, so that their dates stay in the future.
const shellClock = "2027-01-06T00:00:00Z"

// run runs the blocks against a new server. It returns how many have succeeded, or -1 if the server does not start.
func (p shellPage) run(ctx context.Context, binary string) (done int, err error) {
	dir, err := os.MkdirTemp("", "carillon-shell-")
	if err != nil {
		return -1, err
	}
	defer os.RemoveAll(dir)
	node := &launch.Server{Binary: binary, Dir: filepath.Join(dir, "data"), Addr: launch.AnyPort}
	node.Args = []string{"--virtual-clock", shellClock}
	if err := errors.Join(os.Symlink(binary, filepath.Join(dir, "carillon")), node.Start()); err != nil {
		return -1, err
	}
	defer func() { _ = node.Kill() }()
	if err := awaitReady(ctx, node); err != nil {
		return -1, err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	for i, block := range p.Blocks {
		script := strings.NewReplacer("localhost:7070", node.Addr, "curl ", "curl --fail-with-body ").Replace(block)
		cmd := exec.CommandContext(ctx, "bash", "-e", "-c", script)
		cmd.Dir = dir
		cmd.Env = []string{"CARILLON_ADDR=" + node.Addr, "HOME=" + dir, "PATH=" + dir + ":" + os.Getenv("PATH")}
		if out, err := cmd.CombinedOutput(); err != nil {
			return i, fmt.Errorf("%s:\n%s%w:\n%s", p.Page, block, err, out)
		}
	}
	return len(p.Blocks), nil
}
