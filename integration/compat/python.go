package main

import (
	"context"
	"os"
	"path/filepath"
)

const (
	pythonAPIFile      = "python.txt"
	pythonDefaultsFile = "python-defaults.txt"
)

// recordPython returns a function that records the baseline that a command of python_api.py prints.
func recordPython(command string) func(context.Context, *tree, string) error {
	return func(ctx context.Context, t *tree, baseline string) error {
		out, err := pythonAPI(ctx, t, command)
		if err != nil {
			return err
		}
		return os.WriteFile(baseline, out, 0o644)
	}
}

func comparePython(ctx context.Context, t *tree, baseline string) ([]string, error) {
	return t.compareAtOnce(baseline, []string{pythonAPIFile, pythonDefaultsFile}, func(baselines []string) ([]byte, error) {
		return pythonAPI(ctx, t, append([]string{"check"}, baselines...)...)
	})
}

// pythonAPI runs python_api.py on the tree. The script imports the SDK, so it needs httpx and pytest.
func pythonAPI(ctx context.Context, t *tree, args ...string) ([]byte, error) {
	script, source := filepath.Join(t.repo, "integration/compat/python_api.py"), filepath.Join(t.dir, "python/src")
	return output(ctx, "", "python3", append([]string{"-B", script, source}, args...)...)
}
