//go:build unix

package crontab

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
)

func TestRootRefusesAFileThatGivesItsWritersPrivileges(t *testing.T) {
	nobody, err := lookUpAccount("nobody")
	if os.Geteuid() != 0 || err != nil {
		t.Skip("this test needs root and the user nobody")
	}
	const spool, plain = "/var/spool/cron/crontabs/nobody", "/srv/crontab" // only the names are used
	uid := int(nobody.ids.UID)
	for _, c := range []struct {
		path, user         string
		format, wantFormat convert.Format
		uid, gid           int
		mode               os.FileMode
		isRefused          bool
	}{
		{path: plain, mode: 0o664},
		{path: plain, mode: 0o664, gid: 1, isRefused: true},
		{path: plain, mode: 0o646, isRefused: true},
		{path: plain, mode: 0o600, uid: uid, isRefused: true},
		{path: plain, mode: 0o600, uid: 1, user: "nobody", wantFormat: convert.Crontab},
		{path: plain, mode: 0o600, uid: uid, user: "nobody", format: convert.SystemCrontab, wantFormat: convert.SystemCrontab, isRefused: true},
		{path: plain, mode: 0o666, uid: uid, user: "root", format: convert.SystemCrontab, wantFormat: convert.SystemCrontab},
		{path: spool, mode: 0o600, uid: uid, wantFormat: convert.Crontab},
		{path: spool, mode: 0o600, uid: 1, wantFormat: convert.Crontab, isRefused: true},
		{path: spool, mode: 0o600, uid: uid, format: convert.SystemCrontab, wantFormat: convert.SystemCrontab, isRefused: true},
	} {
		l, name := &loader{path: c.path, options: convert.Options{Format: c.format}}, filepath.Join(t.TempDir(), "crontab")
		if err := errors.Join(l.chooseUser(c.user), os.WriteFile(name, nil, 0o600), os.Chmod(name, c.mode)); err != nil {
			t.Fatal(err)
		}
		if err := os.Chown(name, c.uid, c.gid); err != nil {
			t.Skipf("cannot give a file to another user: %v", err)
		}
		if _, err := (&file{name: name, check: l.checkWriters}).read(t.Context()); (err != nil) != c.isRefused || l.options.Format != c.wantFormat {
			t.Errorf("%+v: format %q, error %v", c, l.options.Format, err)
		}
	}
}
