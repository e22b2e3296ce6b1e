package etcdplane

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.uber.org/zap"

	"github.com/carillon-scheduler/carillon/control"
)

func TestADamagedMemberIsFoundWithoutAChange(t *testing.T) {
	intact := t.TempDir()
	server := startServer(t, ServerConfig{Dir: intact})
	must(t, openEtcd(t, server).Bootstrap(t.Context(), control.Seed{ClusterID: "c", Shards: 64, Stores: []string{"s"}}))
	want := server.LocalMembers()[0]
	server.Close()
	must(t, CheckMember(intact))
	members, err := StoredMembers(intact)
	must(t, err)
	if len(members) != 1 || members[0].ID != want.ID || members[0].Name != want.Name {
		t.Errorf("stored members are %+v, want %+v", members, want)
	}

	const log, database = "member/wal/*.wal", "member/snap/db"
	for name, c := range map[string]struct {
		file   string
		damage func([]byte) []byte
	}{
		"flipped byte in the log": {log, func(b []byte) []byte { b[len(bytes.TrimRight(b, "\x00"))/2] ^= 0xff; return b }},
		"overwritten log":         {log, func(b []byte) []byte { return bytes.Repeat([]byte("x"), len(b)) }},
		"overwritten database":    {database, func(b []byte) []byte { return bytes.Repeat([]byte("x"), len(b)) }},
		"truncated database":      {database, func(b []byte) []byte { return b[:2*os.Getpagesize()] }},
		"zeroed database pages":   {database, func(b []byte) []byte { clear(b[2*os.Getpagesize():]); return b }},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			must(t, os.CopyFS(dir, os.DirFS(intact)))
			paths, err := filepath.Glob(filepath.Join(dir, c.file))
			must(t, err)
			content, err := os.ReadFile(paths[0])
			must(t, err)
			content = c.damage(content)
			must(t, os.WriteFile(paths[0], content, 0o600))

			if err := CheckMember(dir); err == nil || !strings.Contains(err.Error(), "is damaged") || strings.Contains(err.Error(), "\n") {
				t.Errorf("error is %v, want one line that reports damage", err)
			}
			after, err := os.ReadFile(paths[0])
			must(t, err)
			if !bytes.Equal(content, after) {
				t.Error("the check has changed the file")
			}
		})
	}
}

func TestADirectoryWithoutAMemberPassesTheCheck(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "missing")
	must(t, CheckMember(dir))
	members, err := StoredMembers(dir)
	must(t, err)
	equal(t, len(members), 0)
}

func TestEtcdsPanicsReachOnFatalAsErrors(t *testing.T) {
	var got error
	logger := newZapLogger(slog.New(slog.DiscardHandler), fatalHook(func(err error) { got = err })...)
	logger.Panic("tocommit(48) is out of range [lastIndex(12)]")
	wantError(t, got, ErrMemberBehind)
	logger.Panic("failed to create WAL", zap.Error(syscall.ENOSPC))
	if !errors.Is(got, syscall.ENOSPC) {
		t.Errorf("error is %v, want the cause that etcd logged", got)
	}
}
