package main

import (
	"context"
	"os"
	"path/filepath"
)

func recordPython(ctx context.Context, t *tree, baseline string) error {
	out, err := pythonAPI(ctx, t)
	if err != nil {
		return err
	}
	return os.WriteFile(baseline, out, 0o644)
}

func comparePython(ctx context.Context, t *tree, baseline string) ([]string, error) {
	out, err := pythonAPI(ctx, t, baseline)
	return lines(out), err
}

// pythonAPI runs python_api.py on the tree. The script imports the SDK, so it needs httpx and pytest.
func pythonAPI(ctx context.Context, t *tree, args ...string) ([]byte, error) {
	script, source := filepath.Join(t.repo, "integration/compat/python_api.py"), filepath.Join(t.dir, "python/src")
	return output(ctx, "", "python3", append([]string{"-B", script, source}, args...)...)
}
