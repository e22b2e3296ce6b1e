package etcdplane

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// discardUnformed removes the files of a first start that was interrupted before the cluster's membership was
// committed to the log. etcd would treat such a directory as a member's, and wait forever for peers that it does not
// know. Nothing was committed, so nothing is lost.
func discardUnformed(dir string, logger *slog.Logger) error {
	has, err := findMember(dir)
	if err != nil || has != unformedMember {
		return err
	}
	logger.Info("the first start was interrupted; initializing etcd again", "directory", dir)
	if err := os.RemoveAll(filepath.Join(dir, "member")); err != nil {
		return fmt.Errorf("remove interrupted start: %w", err)
	}
	return nil
}

// memberState describes whether a directory holds an etcd member.
type memberState int

const (
	noMember memberState = iota
	unformedMember
	formedMember
)

// HoldsMember reports whether etcd's directory holds a member. If so, etcd resumes as that member regardless of its
// configuration. Otherwise, including after a first start that was interrupted before anything was committed, the node
// must pass the start gate, which decides whether it may create or join a cluster.
func HoldsMember(dir string) (bool, error) {
	has, err := findMember(dir)
	return has == formedMember, err
}

// SetAside moves the files of a removed member to the subdirectory "removed", replacing any earlier ones there. The
// node can then request admission again.
func SetAside(dir string) error {
	aside := filepath.Join(dir, "removed")
	if err := os.RemoveAll(aside); err != nil {
		return fmt.Errorf("set removed member aside: %w", err)
	}
	if err := atomicfile.Rename(filepath.Join(dir, "member"), aside); err != nil {
		return fmt.Errorf("set removed member aside: %w", err)
	}
	return nil
}

func findMember(dir string) (memberState, error) {
	segments, err := filepath.Glob(filepath.Join(dir, "member", "wal", "*.wal"))
	if err != nil {
		return noMember, fmt.Errorf("look for etcd's log: %w", err)
	}
	switch len(segments) {
	case 0:
		return noMember, nil
	case 1:
	default:
		return formedMember, nil // a first start writes only one segment
	}
	unformed, err := isUnformed(segments[0])
	if err != nil {
		return noMember, fmt.Errorf("read etcd's log: %w", err)
	}
	if unformed {
		return unformedMember, nil
	}
	return formedMember, nil
}

// isUnformed reports whether a log segment is intact, commits no entry, and has no data after its last record. A
// damaged or torn segment is not considered unformed, and is left for etcd to handle.
func isUnformed(path string) (bool, error) {
	segment, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer segment.Close()
	decoder := wal.NewDecoder(fileutil.NewFileReader(segment))
	for {
		record := &walpb.Record{}
		err := decoder.Decode(record)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return false, nil
		}
		switch record.GetType() {
		case wal.CrcType:
			decoder.UpdateCRC(record.GetCrc())
		case wal.StateType:
			if wal.MustUnmarshalState(record.Data).GetCommit() > 0 {
				return false, nil
			}
		}
	}
	rest, err := os.ReadFile(path)
	if err != nil {
		return false, err
	}
	written := decoder.LastOffset()
	return int64(len(rest)) >= walSegmentBytes && written > 0 && len(bytes.Trim(rest[written:], "\x00")) == 0, nil
}
