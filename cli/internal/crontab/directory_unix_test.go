//go:build unix

package crontab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
)

// loadDirectory loads the working directory, and returns the files that run and everything that is reported.
func loadDirectory(t *testing.T) (running, reported string) {
	t.Helper()
	l, log := testLoader(".")
	d, err := newFiles(l, nil, "")
	if err != nil {
		t.Fatal(err)
	}
	loaded, err := d.load(d.read(t.Context()), true)
	var names []string
	if loaded != nil {
		for _, job := range loaded.scheduled {
			names = append(names, filepath.Base(job.File))
		}
	}
	return strings.Join(names, " "), fmt.Sprint(log, err)
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestADirectoryFollowsCronsRulesForNamesAndOwners(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, name := range strings.Fields("App_1-a app.dpkg-old app~ #app# app.rpmsave .hidden") {
		must(t, os.WriteFile(name, []byte("@daily true"), 0o644))
	}
	must(t, os.Mkdir("sub", 0o755), syscall.Mkfifo("pipe", 0o644), os.Symlink(".hidden", "link"), os.Symlink("gone", "dangling"))
	want := []string{"app.dpkg-old: ignored", "app~: ignored", "sub: ignored", "pipe: ignored", "dangling: no such file"}
	if os.Geteuid() == 0 { // other users run every file as themselves
		must(t, os.WriteFile("open", []byte("@daily true"), 0o644), os.Chmod("open", 0o646),
			os.WriteFile("foreign", []byte("@daily true"), 0o644), os.Chown("foreign", 1, 1),
			os.Symlink(".hidden", "foreign-link"), os.Lchown("foreign-link", 1, 1), os.Symlink("foreign", "to-foreign"))
		want = append(want, "open is writable", " foreign belongs to", "foreign-link: the symbolic link belongs", "to-foreign belongs to")
	}
	running, reported := loadDirectory(t)
	if running != "App_1-a link" {
		t.Errorf("%q run", running)
	}
	for _, text := range want {
		if !strings.Contains(reported, text) {
			t.Errorf("%q is missing from:\n%s", text, reported)
		}
	}
}

func TestTheLimitsOfADirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	const entry = "@daily true"
	must(t, os.WriteFile("a", []byte(entry), 0o644), os.WriteFile("b", []byte(strings.Repeat(" ", convert.MaxFileBytes-len(entry))), 0o644))
	for i := range maxFiles - 2 {
		must(t, os.WriteFile(fmt.Sprint(i), nil, 0o644))
	}
	if running, reported := loadDirectory(t); running != "a" {
		t.Errorf("at the limits: %s", reported)
	}
	for _, c := range []struct{ name, says string }{{"0", "8388608 bytes"}, {"c", "1000 files"}} {
		must(t, os.WriteFile(c.name, []byte("\n"), 0o644))
		if running, reported := loadDirectory(t); running != "" || !strings.Contains(reported, c.says) {
			t.Errorf("beyond %s, %q run: %s", c.says, running, reported)
		}
	}
}
