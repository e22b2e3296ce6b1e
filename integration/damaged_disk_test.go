package integration

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// storeFiles returns the paths of the store's files that match a pattern, oldest first.
func (s *server) storeFiles(pattern string) []string {
	s.t.Helper()
	paths, err := filepath.Glob(filepath.Join(s.dir, "pebble", pattern))
	if err != nil || len(paths) == 0 {
		s.t.Fatalf("no file matches %s: %v", pattern, err)
	}
	return paths
}

// damageStoreFile rewrites the newest file that matches a pattern, or removes it if edit returns nil. restore undoes that.
func (s *server) damageStoreFile(pattern string, edit func([]byte) []byte) (restore func()) {
	s.t.Helper()
	paths := s.storeFiles(pattern)
	path := paths[len(paths)-1]
	original, err := os.ReadFile(path)
	if err != nil {
		s.t.Fatal(err)
	}
	put := func(content []byte) {
		err := os.RemoveAll(path)
		if err == nil && content != nil {
			err = os.WriteFile(path, content, 0o600)
		}
		if err != nil {
			s.t.Fatal(err)
		}
	}
	put(edit(bytes.Clone(original)))
	return func() { put(original) }
}

func removeFile([]byte) []byte { return nil }

func flipByteBeforeEnd(n int) func([]byte) []byte {
	return func(b []byte) []byte { b[len(b)-n] ^= 0x55; return b }
}

// createOneByOne accepts jobs that are due in an hour, each with a sync of its own.
func (s *server) createOneByOne(prefix string, n int) {
	s.t.Helper()
	for i := range n {
		s.create(&carillonv1.JobSpec{Id: fmt.Sprint(prefix, i), Schedule: in(time.Hour)})
	}
}

// endsWithStorageFailure checks for exit code 70 and a short last line that contains every phrase, with no stack trace before it.
func (s *server) endsWithStorageFailure(phrases ...string) {
	s.t.Helper()
	code, log := s.exitCode(), strings.TrimSpace(s.log.String())
	last := log[strings.LastIndex(log, "\n")+1:]
	ok := code == 70 && len(last) < 700 && !strings.Contains(log, "goroutine ") && !strings.Contains(log, ".go:")
	for _, phrase := range phrases {
		ok = ok && strings.Contains(last, phrase)
	}
	if !ok {
		s.t.Fatalf("exit code %d, want 70 and a short last line with %q\n%s", code, phrases, log)
	}
}

func TestAStoppedNodeLosesNothingWithItsWriteAheadLog(t *testing.T) {
	parallel(t)
	s := startServer(t, "")
	s.createLater("first", 100)
	s.stop()
	s.start()
	s.createLater("second", 100)
	s.stop()
	for _, path := range s.storeFiles("*.log") {
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
	}
	s.start()
	s.hasJobs("first", 100)
	s.hasJobs("second", 100)
}

func TestADamagedStoreIsRefusedAndLeftUnchanged(t *testing.T) {
	parallel(t)
	s := startServer(t, "")
	s.createLater("first", 100)
	s.stop()
	s.start()
	s.createOneByOne("second", 150)
	s.kill()
	for _, damage := range []struct {
		pattern string
		edit    func([]byte) []byte
		phrase  string
	}{
		{"*.log", removeFile, ".log is missing"},
		{"*.log", flipByteBeforeEnd(20_000), ".log is corrupt"},
		{"MANIFEST-*", flipByteBeforeEnd(5), "is corrupt"},
		{"*.sst", removeFile, "a table (*.sst) is missing"},
		{"marker.manifest.*", removeFile, "marker.manifest.* is missing"},
	} {
		restore := s.damageStoreFile(damage.pattern, damage.edit)
		s.startIsRefused("the store is damaged", damage.phrase, "restore the whole data directory from a backup")
		restore()
	}
	s.start()
	s.hasJobs("first", 100)
	s.hasJobs("second", 150)
}

func randomPayload(n int) []byte {
	payload := make([]byte, n)
	_, _ = rand.Read(payload) // it never fails
	return payload
}

func TestACorruptTableEndsTheProcessWithOneLine(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "1")
	const jobs = 50
	payloads := make([][]byte, jobs)
	s.createMany(jobs, func(i int) *carillonv1.JobSpec {
		payloads[i] = randomPayload(8 << 10)
		return &carillonv1.JobSpec{Id: fmt.Sprint("job", i), Schedule: in(time.Hour), Payload: payloads[i]}
	})
	s.stop()
	// The payload's first copy is in the raft log, which a start reads. The others are read only when the job is.
	s.damageStoreFile("*.sst", func(table []byte) []byte {
		sample := payloads[jobs/2][4_000:4_016]
		rows := table[bytes.Index(table, sample)+len(sample):]
		copy(rows, bytes.ReplaceAll(rows, sample, make([]byte, len(sample))))
		return table
	})
	s.start()
	_, _ = try(s.jobs().GetJob, &carillonv1.GetJobRequest{Id: fmt.Sprint("job", jobs/2)})
	s.endsWithStorageFailure(".sst is corrupt", "restore the whole data directory from a backup")
}

// limitFileSize makes the next start run under a limit on the size of each file, which needs no privileges and fails writes as
// a full disk does.
func (s *server) limitFileSize(limit int) {
	s.t.Helper()
	s.prelude = fmt.Sprint("ulimit -f ", limit/512)
}

func TestRunningOutOfSpaceEndsTheProcessWithOneLine(t *testing.T) {
	parallel(t)
	s := &server{t: t, dir: t.TempDir(), addr: freeAddr(t), http: newHTTPClient()}
	t.Cleanup(s.kill)
	s.limitFileSize(1 << 20) // less than the first start needs
	s.launch()
	s.endsWithStorageFailure("file too large", "free space")

	s.limitFileSize(18 << 20) // enough for etcd, less than the write-ahead log grows to
	s.start()
	accepted := 0
	for ; accepted < 1_000; accepted++ {
		job := &carillonv1.JobSpec{Id: fmt.Sprint("job", accepted), Schedule: in(time.Hour), Payload: randomPayload(60 << 10)}
		if _, err := try(s.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: job}); err != nil {
			break
		}
	}
	s.endsWithStorageFailure(".log: file too large", "free space")

	s.prelude = ""
	s.start()
	s.hasJobs("job", accepted)
}
