//go:build unix

package manifest

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// job is a file with one job.
func job(id string) string { return "id: " + id + "\nschedule: {every: {interval: 1h}}\n" }

// tree changes to a new directory and fills it. A value "-> TARGET" makes a link, and "|" a named pipe.
func tree(t *testing.T, files map[string]string) {
	t.Helper()
	t.Chdir(t.TempDir())
	for name, body := range files {
		err := os.MkdirAll(filepath.Dir(name), 0o700)
		if target, ok := strings.CutPrefix(body, "-> "); ok {
			err = errors.Join(err, os.Symlink(target, name))
		} else if body == "|" {
			err = errors.Join(err, syscall.Mkfifo(name, 0o600))
		} else {
			err = errors.Join(err, os.WriteFile(name, []byte(body), 0o600))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestDirectoriesAreReadThroughLinks(t *testing.T) {
	for name, c := range map[string]struct {
		files map[string]string
		want  string // the ids with their payloads, or part of the error
	}{
		"linked directory and file": {map[string]string{
			"jobs/a.yaml": job("a"), "jobs/b": "-> ../shared", "shared/b.yaml": job("b"), "jobs/c.yml": "-> ../c", "c": job("c"),
		}, "a b c"},
		"the directory is a link": {map[string]string{"jobs": "-> real", "real/a.yaml": job("a")}, "a"},
		"two ways to a file": {map[string]string{
			"jobs/current": "-> v2", "jobs/v2/a.yaml": job("a"), "jobs/z.yaml": "-> v2/a.yaml",
		}, "a"},
		"cycles": {map[string]string{
			"jobs/self": "-> .", "jobs/sub/up": "-> ..", "jobs/sub/a.yaml": job("a"), "jobs/x": "-> ../x", "x/back": "-> ../jobs", "x/b.yaml": job("b"),
		}, "a b"},
		"ConfigMap": {map[string]string{
			"jobs/..2026_01_01/a.yaml": job("a"), "jobs/..2026_01_01/team/b.yaml": job("b"), "jobs/..2025_old/a.yaml": job("old"),
			"jobs/..data": "-> ..2026_01_01", "jobs/a.yaml": "-> ..data/a.yaml", "jobs/team": "-> ..data/team",
		}, "a b"},
		"payload above a linked directory": {map[string]string{
			"jobs/team": "-> ../shared/team", "shared/team/a.yaml": job("a") + "payloadFile: ../body\n", "shared/body": "=right", "jobs/body": "=wrong",
		}, "a=right"},
		"editor's lock file":   {map[string]string{"jobs/a.yaml": job("a"), "jobs/.#a.yaml": "-> nobody@host"}, "a"},
		"dangling link":        {map[string]string{"jobs/a.yaml": job("a"), "jobs/team": "-> ../gone"}, "jobs/team is a link that cannot be followed"},
		"link to itself":       {map[string]string{"jobs/a.yaml": job("a"), "jobs/b": "-> b"}, "jobs/b is a link that cannot be followed"},
		"link above the start": {map[string]string{"jobs/a.yaml": job("a"), "jobs/up": "-> ..", "staging/b.yaml": job("b")}, "contains the link"},
		"named pipe":           {map[string]string{"jobs/a.yaml": job("a"), "jobs/b.yaml": "|"}, "jobs/b.yaml is not a regular file"},
	} {
		t.Run(name, func(t *testing.T) {
			tree(t, c.files)
			jobs, err := readJobs([]string{"jobs"}, nil, "default")
			var ids []string
			for _, job := range jobs {
				ids = append(ids, job.Spec.GetId()+string(job.Spec.GetPayload()))
			}
			if strings.Join(ids, " ") != c.want && (err == nil || len(c.want) < 10 || !strings.Contains(err.Error(), c.want)) {
				t.Errorf("got %q, %v; want %s", ids, err, c.want)
			}
		})
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestAConfigMapThatIsUpdatedMeanwhileIsRefused(t *testing.T) {
	tree(t, map[string]string{
		"jobs/..1/a.yaml": job("a"), "jobs/..2/a.yaml": job("b"), "jobs/..data": "-> ..1", "jobs/..new": "-> ..2", "jobs/a.yaml": "-> ..data/a.yaml",
	})
	update := readerFunc(func([]byte) (int, error) {
		if err := os.Rename("jobs/..new", "jobs/..data"); err != nil {
			return 0, err
		}
		return 0, io.EOF
	})
	if _, err := readJobs([]string{Stdin, "jobs"}, update, "default"); err == nil || !strings.Contains(err.Error(), "while they were read") {
		t.Errorf("got %v", err)
	}
}
