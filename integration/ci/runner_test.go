package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// A machine runs the real table of steps on a small repository. It notes which steps ran instead of running their commands.
type machine struct {
	*testing.T
	root, tools string
	only        string
	records     records
	// during is called for each step that runs, and its error fails the step.
	during func(step) error
	output string
	err    error
}

func newMachine(t *testing.T) *machine {
	m := &machine{T: t, tools: "go1", records: records(filepath.Join(t.TempDir(), "passed")), during: func(step) error { return nil }}
	m.clone()
	return m
}

// clone moves to a new checkout with the initial files.
func (m *machine) clone() {
	m.root = m.TempDir()
	m.git("init", "--quiet")
	m.write(".gitignore", "/bin/\n")
	m.write("Makefile", "all:\n")
	m.write("python/a.py", "a")
	m.git("add", ".")
}

func (m *machine) git(args ...string) {
	m.Helper()
	_, err := output(m.Context(), m.root, append([]string{"git"}, args...)...)
	m.must(err)
}

func (m *machine) must(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

func (m *machine) path(name string) string { return filepath.Join(m.root, name) }

func (m *machine) write(name, contents string) {
	m.Helper()
	m.must(os.MkdirAll(filepath.Dir(m.path(name)), 0o755))
	m.must(os.WriteFile(m.path(name), []byte(contents), 0o644))
}

// run returns the names of the suites that ran. It fails the test if a step that must always run did not.
func (m *machine) run(all bool) []string {
	m.Helper()
	var mu sync.Mutex
	var ran []string
	var out strings.Builder
	r := &runner{
		root: m.root, steps: steps, records: m.records, all: all, only: m.only, out: &out,
		tools: func(context.Context) (string, error) { return m.tools, nil },
		execute: func(_ context.Context, s step) outcome {
			mu.Lock()
			defer mu.Unlock()
			ran = append(ran, s.name)
			return outcome{err: m.during(s)}
		},
	}
	m.err = r.run(m.Context())
	m.output = out.String()
	var suites []string
	for _, s := range steps {
		switch didRun := slices.Contains(ran, s.name); {
		case s.always && !didRun && (m.only == "" || s.lane == setup):
			m.Errorf("%s did not run", s.name)
		case !s.always && didRun:
			suites = append(suites, s.name)
		}
	}
	return suites
}

func (m *machine) expectSuites(when string, want ...string) {
	m.Helper()
	if got := m.run(false); !slices.Equal(got, want) {
		m.Errorf("%s, these suites ran: %q\nwant %q", when, got, want)
	}
}

func allSuites() []string {
	var names []string
	for _, s := range steps {
		if !s.always {
			names = append(names, s.name)
		}
	}
	return names
}

var pythonSuites = []string{"Python SDK", "worker scenarios in all SDKs", "examples"}

func TestSuitesRunOnceAndAreThenListedAsSkipped(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.expectSuites("without records", allSuites()...)
	m.expectSuites("without a change")
	m.must(m.err)
	_, report, _ := strings.Cut(m.output, "=== steps")
	for _, name := range allSuites() {
		if !strings.Contains(report, name+": skipped\n") {
			t.Errorf("the report does not list %s as skipped:%s", name, report)
		}
	}
	if got := m.run(true); !slices.Equal(got, allSuites()) {
		t.Errorf("--all ran only %q", got)
	}
}

func TestRecordsServeOtherCheckoutsButNotOtherTools(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.run(false)
	m.clone()
	m.expectSuites("in another checkout")
	m.tools = "go2"
	m.expectSuites("with other tools", allSuites()...)
}

func TestAChangeInEachDeclaredPathRunsItsSuites(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.run(false)
	declaredBy := map[string][]string{}
	for _, s := range steps {
		for _, path := range s.covers {
			if !s.always {
				declaredBy[path] = append(declaredBy[path], s.name)
			}
		}
	}
	for path, suites := range declaredBy {
		name := path
		if filepath.Ext(path) == "" {
			name = path + "/below/added.txt"
		}
		m.write(name, "added")
		ran := m.run(false)
		for _, suite := range suites {
			if !slices.Contains(ran, suite) {
				t.Errorf("a change of %s did not run %s", name, suite)
			}
		}
		m.must(os.Remove(m.path(name)))
	}
}

func TestChangesRunOnlyTheSuitesThatCoverThem(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.run(false)
	for _, c := range []struct {
		name string
		want []string
	}{
		{"python/src/carillon/app.py", pythonSuites},
		{"typescript/src/worker.ts", []string{"TypeScript SDK", "worker scenarios in all SDKs", "examples"}},
		{"docs/performance.md", nil},
		{"bin/ignored", nil},
		{"Makefile", allSuites()},
		{"go.mod", allSuites()},
		{".ci/run", allSuites()},
		{"undeclared/file", allSuites()},
		{"python-extras/file", allSuites()},
	} {
		m.write(c.name, "changed")
		m.expectSuites("after a change of "+c.name, c.want...)
	}
}

func TestEveryKindOfChangeCounts(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.run(false)
	m.must(os.Chmod(m.path("python/a.py"), 0o755))
	m.expectSuites("after chmod", pythonSuites...)
	m.write("python/a.py", "b")
	m.expectSuites("after an edit", pythonSuites...)
	m.must(os.Rename(m.path("python/a.py"), m.path("python/new\nname.py")))
	m.expectSuites("after a rename", pythonSuites...)
	m.must(os.Remove(m.path("python/new\nname.py")))
	m.expectSuites("after a deletion", pythonSuites...)
	m.must(os.Symlink("missing", m.path("python/link")))
	m.expectSuites("after adding a link", pythonSuites...)
	m.git("add", "--all")
	m.expectSuites("after staging")
}

func TestAFailedSuiteLosesItsRecordAndFailsTheRun(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.run(false)
	m.during = func(s step) error {
		if s.name == "Python SDK" {
			return errors.New("exit status 2")
		}
		return nil
	}
	if got := m.run(true); !slices.Equal(got, allSuites()) {
		t.Errorf("only %q ran beside the failure", got)
	}
	if m.err == nil || m.err.Error() != "failed: Python SDK" || !strings.Contains(m.output, "Python SDK: FAILED\n") {
		t.Errorf("the run returned %v, and printed:\n%s", m.err, m.output)
	}
	m.expectSuites("after a failure", "Python SDK")
}

func TestTheReportEndsWithTheTestsThatFailed(t *testing.T) {
	t.Parallel()
	failed := func(output string) outcome { return outcome{output: output, err: errors.New("exit status 2")} }
	var report strings.Builder
	printReport(&report, []result{
		{name: "Go", outcome: failed("ok  \tfirst\t1s\n--- FAIL: TestOne (1s)\n    one_test.go:1: a log\nFAIL\n")},
		{name: "passing", outcome: outcome{output: "FAILED is only a word here\n"}},
		{name: "Python", outcome: failed("..F\nFAILED tests/test_a.py::test_b - TimeoutError\nmake: *** [test-python] Error 1\n")},
	}, 0)
	const want = `total

=== what failed in Go
--- FAIL: TestOne (1s)

=== what failed in Python
FAILED tests/test_a.py::test_b - TimeoutError
make: *** [test-python] Error 1
`
	if !strings.HasSuffix(report.String(), want) {
		t.Errorf("the report is:\n%s", &report)
	}
}

func TestASuiteWhoseFilesChangeWhileItRunsIsNotRecorded(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.during = func(s step) error {
		if s.name == "Python SDK" {
			return os.WriteFile(m.path("python/a.py"), []byte("edited"), 0o644)
		}
		return nil
	}
	m.run(false)
	m.during = func(step) error { return nil }
	m.expectSuites("with the edited file", "Python SDK")
	m.write("python/a.py", "a")
	m.expectSuites("with the original file", pythonSuites...)
}

func TestACommandsStatusAndOutputAreKept(t *testing.T) {
	t.Parallel()
	if got := execute(t.Context(), "echo out; echo err >&2; exit 3"); got.err == nil || got.output != "out\nerr\n" {
		t.Errorf("a failing command gave %+v", got)
	}
	if got := execute(t.Context(), "true"); got.err != nil {
		t.Errorf("a passing command gave %+v", got)
	}
}

func TestOnlyTheNamedSuitesRunAndAreRecorded(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.only = "Python"
	if ran := m.run(false); !slices.Equal(ran, []string{"Python SDK"}) {
		t.Errorf("these suites ran: %v", ran)
	}
	m.only = ""
	if ran := m.run(false); slices.Contains(ran, "Python SDK") || !slices.Contains(ran, "TypeScript SDK") {
		t.Errorf("the full run afterwards had %v", ran)
	}
}
