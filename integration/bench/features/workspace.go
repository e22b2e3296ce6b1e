//go:build linux

package main

import (
	"context"
	"embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

//go:embed programs/*.py programs/*.mjs programs/shop/*.py programs/golang/*.go
var programs embed.FS

// enterWorkspace copies the programs to dir and links them with the chosen SDKs and peers. It then changes the working directory and
// the environment of this process, so that every child finds those, and inherits no setting such as GOGC or CARILLON_ADDR.
func enterWorkspace(ctx context.Context, dir string, o options) error {
	if err := os.CopyFS(dir, programs); err != nil {
		return err
	}
	dir = filepath.Join(dir, "programs")
	for name, target := range map[string]string{
		"bin/carillon": o.binary,
		"conda":        o.python,
		"sdk":          o.source + "/python/src",
		"node_modules/@carillon-scheduler/client": o.source + "/typescript",
		"node_modules/libsql":                     o.source + "/typescript/node_modules/libsql",
		"node_modules/bullmq":                     o.modules + "/bullmq",
	} {
		if err := link(target, filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("%w: run make bench-features, or see -h", err)
		}
	}
	// A file outside any module takes its imports from the module in which it is built.
	build := exec.CommandContext(ctx, "go", "build", "-C", o.source, "-o", dir+"/bin/with_go", dir+"/golang/main.go")
	if output, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build the Go program: %w\n%s", err, output)
	}

	environment := map[string]string{
		"PATH":                   dir + "/bin:" + dir + "/conda/bin:" + os.Getenv("PATH"),
		"HOME":                   dir,
		"PYTHONPATH":             dir + "/sdk:" + dir,
		"DJANGO_SETTINGS_MODULE": "shop.settings",
	}
	os.Clearenv()
	for name, value := range environment {
		if err := os.Setenv(name, value); err != nil {
			return err
		}
	}
	return os.Chdir(dir)
}

func link(target, name string) error {
	target, err := filepath.Abs(target)
	if err != nil {
		return err
	}
	if _, err := os.Stat(target); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	return os.Symlink(target, name)
}
