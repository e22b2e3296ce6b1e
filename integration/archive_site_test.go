package integration

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/carillon-scheduler/carillon/backup/objstore"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// isArchiveOnS3 is set by make test-s3, which runs the tests named TestArchive* again with MinIO in place of a directory.
var isArchiveOnS3 = os.Getenv("CARILLON_TEST_ARCHIVE") == "s3"

// archiveSite is the location of an encrypted continuous archive. The commands that a test runs find it in their environment.
type archiveSite struct {
	archiveStorage
	t *testing.T
	// location is the value of --archive-to and --from, and keyFile has the secret key of recipient.
	location, keyFile, recipient string
	files                        objstore.Location
}

// archiveStorage injects faults into a directory or an S3 prefix.
type archiveStorage interface {
	// flagsFor returns the flags with which a node reaches the storage.
	flagsFor(s *server) []string
	// setOutage makes all requests of the nodes fail, or work again.
	setOutage(isOut bool)
	// stallUploads keeps a node from finishing its next segment, until release is called.
	stallUploads(s *server) (isStalled func() bool, release func())
	// obstructPruning lets pruning remove manifests, but not get to the segments, until release is called.
	obstructPruning() (release func())
}

func newArchiveSite(t *testing.T) *archiveSite {
	t.Helper()
	a := &archiveSite{t: t}
	a.keyFile, a.recipient = writeAgeKey(t)
	if isArchiveOnS3 {
		a.archiveStorage, a.location = &bucketStorage{t: t, stalls: map[*server]*uploadStall{}}, "s3://backups/"+rand.Text()
	} else {
		dir := t.TempDir()
		d := directoryStorage{t, filepath.Join(dir, "mount"), filepath.Join(dir, "volume")}
		requireOK(t, os.Mkdir(d.volume, 0o700))
		d.setOutage(false)
		a.archiveStorage, a.location = d, d.mount
	}
	var err error
	a.files, err = objstore.ParseLocation(a.location, objstore.S3Options{})
	requireOK(t, err)
	return a
}

func requireOK(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func writeAgeKey(t *testing.T) (file, recipient string) {
	t.Helper()
	//lint:ignore SA1019 This is the kind of key that cluster init writes.
	identity, err := age.GenerateX25519Identity()
	requireOK(t, err)
	file = filepath.Join(t.TempDir(), "archive.key")
	requireOK(t, os.WriteFile(file, []byte(identity.String()), 0o600))
	return file, identity.Recipient().String()
}

// attach makes nodes archive to the site five times a second, from their next start on.
func (a *archiveSite) attach(nodes ...*server) {
	for _, s := range nodes {
		s.args = slices.Concat(s.args, a.flagsFor(s), []string{"--archive-to", a.location, "--archive-recipient", a.recipient})
		s.env = append(s.env, "CARILLON_ARCHIVE_EVERY=200ms")
	}
}

// startNode starts a single node that archives to the site, and waits for its first recovery point.
func (a *archiveSite) startNode(args ...string) recoveryCLI {
	a.t.Helper()
	c := newRestoreTarget(a.t)
	c.args = args
	a.attach(c.server)
	c.start()
	c.awaitRecoveryPoint(time.Time{})
	return c
}

// command returns the arguments of 'backup verify' or 'backup restore' for the site.
func (a *archiveSite) command(name string, flags ...string) []string {
	return append([]string{"backup", name, "--from", a.location, "--encryption-key-file", a.keyFile}, flags...)
}

// restoreArgs returns the arguments that restore a time into a node's directory.
func (a *archiveSite) restoreArgs(s *server, at time.Time) []string {
	return a.command("restore", "--at", at.UTC().Format(time.RFC3339Nano), "--data", s.dir)
}

// startRestored restores a time, and starts a node on it that does not archive.
func (a *archiveSite) startRestored(at time.Time) recoveryCLI {
	a.t.Helper()
	c := newRestoreTarget(a.t)
	c.must(a.restoreArgs(c.server, at)...)
	c.start()
	return c
}

// objects returns the sorted names of the site's files that have a suffix.
func (a *archiveSite) objects(suffix string) (names []string) {
	a.t.Helper()
	for folders := []string{""}; len(folders) > 0; folders = folders[1:] {
		listed, err := a.files.List(a.t.Context(), folders[0])
		requireOK(a.t, err)
		for _, object := range listed {
			if name := path.Join(folders[0], object.Name); object.IsFolder {
				folders = append(folders, name)
			} else if strings.HasSuffix(name, suffix) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return names
}

func (a *archiveSite) read(name string) []byte {
	a.t.Helper()
	content, err := objstore.ReadFile(a.t.Context(), a.files, name, 64<<20)
	requireOK(a.t, err)
	return content
}

// write replaces a file, or removes it if content is nil.
func (a *archiveSite) write(name string, content []byte) {
	a.t.Helper()
	if content == nil {
		requireOK(a.t, a.files.Remove(a.t.Context(), name))
	} else {
		requireOK(a.t, objstore.WriteFile(a.t.Context(), a.files, name, content))
	}
}

// awaitRecoveryPoint waits until the node reports a recovery point after a time, and returns it.
func (s *server) awaitRecoveryPoint(after time.Time) (point time.Time) {
	s.t.Helper()
	s.awaitStatus(fmt.Sprint("a recovery point after ", after), func(c *carillonv1.GetClusterResponse) bool {
		point = c.GetArchive().GetRecoveryPoint().AsTime()
		return c.GetArchive().GetRecoveryPoint() != nil && point.After(after)
	})
	return point
}

// directoryStorage is a volume that the nodes reach through a symbolic link.
type directoryStorage struct {
	t             *testing.T
	mount, volume string
}

func (directoryStorage) flagsFor(*server) []string { return nil }

func (d directoryStorage) setOutage(isOut bool) {
	target := d.volume
	if isOut {
		target = os.DevNull
	}
	requireOK(d.t, errors.Join(os.Symlink(target, d.mount+".new"), os.Rename(d.mount+".new", d.mount)))
}

func (d directoryStorage) history() string {
	markers, _ := filepath.Glob(filepath.Join(d.volume, "*", "history.json"))
	if len(markers) != 1 {
		d.t.Fatalf("the archive has the histories %q, want one", markers)
	}
	return filepath.Dir(markers[0])
}

// stallUploads replaces the marker that each upload reads first with a pipe, so it stalls the other nodes too.
func (d directoryStorage) stallUploads(s *server) (isStalled func() bool, release func()) {
	marker, saved, fifo := filepath.Join(d.history(), "history.json"), d.volume+".marker", d.volume+".fifo"
	requireOK(d.t, errors.Join(os.Link(marker, saved), syscall.Mkfifo(fifo, 0o600)))
	pipe, err := os.OpenFile(fifo, os.O_RDWR, 0)
	requireOK(d.t, errors.Join(err, os.Rename(fifo, marker)))
	isStalled = func() bool {
		descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", s.pid.Load()))
		want, _ := pipe.Stat()
		return slices.ContainsFunc(descriptors, func(name string) bool {
			info, err := os.Stat(name)
			return err == nil && os.SameFile(info, want)
		})
	}
	return isStalled, func() { requireOK(d.t, errors.Join(os.Rename(saved, marker), pipe.Close())) }
}

// obstructPruning adds a folder with the name of an old base's file, whose removal fails.
func (d directoryStorage) obstructPruning() (release func()) {
	obstacle := filepath.Join(d.history(), "bases", "20000101T000000.000Z-obstacle.zst")
	requireOK(d.t, os.MkdirAll(filepath.Join(obstacle, "content"), 0o700))
	return func() { requireOK(d.t, os.RemoveAll(obstacle)) }
}

// bucketStorage gives each node a proxy in front of MinIO.
type bucketStorage struct {
	t                   *testing.T
	isOut, isObstructed atomic.Bool
	stalls              map[*server]*uploadStall
}

type uploadStall struct{ isWanted, hasBegun atomic.Bool }

func (b *bucketStorage) flagsFor(s *server) []string {
	minio, err := url.Parse(os.Getenv("AWS_ENDPOINT_URL"))
	requireOK(b.t, err)
	forward, stall := httputil.NewSingleHostReverseProxy(minio), &uploadStall{}
	forward.ErrorLog, b.stalls[s] = log.New(io.Discard, "", 0), stall
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case b.isOut.Load():
			w.WriteHeader(http.StatusServiceUnavailable)
		case stall.isWanted.Load() && r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, ".seg"),
			b.isObstructed.Load() && r.Method == http.MethodDelete && !strings.HasSuffix(r.URL.Path, ".json"):
			_, _ = io.Copy(io.Discard, r.Body) // The server notices the node's death only after the body.
			stall.hasBegun.Store(true)
			<-r.Context().Done()
		default:
			forward.ServeHTTP(w, r)
		}
	}))
	b.t.Cleanup(func() { s.kill(); proxy.Close() })
	return []string{"--archive-s3-endpoint", proxy.URL}
}

func (b *bucketStorage) setOutage(isOut bool) { b.isOut.Store(isOut) }

func (b *bucketStorage) stallUploads(s *server) (isStalled func() bool, release func()) {
	stall := b.stalls[s]
	stall.isWanted.Store(true)
	return stall.hasBegun.Load, func() { stall.isWanted.Store(false) }
}

func (b *bucketStorage) obstructPruning() (release func()) {
	b.isObstructed.Store(true)
	return func() { b.isObstructed.Store(false) }
}
