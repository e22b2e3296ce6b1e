package integration

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	"github.com/carillon-scheduler/carillon/node"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// The markers share no text, so compression leaves the first occurrence of each in a block intact.
const (
	storedPayload = "Zq7PAYLOADxw93Kp"
	storedHeader  = "m4Tj-header-8VbN"
	storedResult  = "R5yc_Result_0GhU"
)

// writeKeyFile writes keys, each made of one repeated digit, to a new file.
func writeKeyFile(t *testing.T, digits ...int) string {
	t.Helper()
	var content string
	for _, digit := range digits {
		content += strings.Repeat(fmt.Sprint(digit), 64) + "\n"
	}
	path := filepath.Join(t.TempDir(), "data.key")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// useKeyFile sets the key file of the server's next start. An empty path removes the flag.
func (s *server) useKeyFile(path string) {
	const flag = "--encryption-key-file="
	s.args = slices.DeleteFunc(slices.Clone(s.args), func(arg string) bool { return strings.HasPrefix(arg, flag) })
	if path != "" {
		s.args = append(s.args, flag+path)
	}
}

// storeMarkers runs a job with markers in its payload, headers and result.
func (s *server) storeMarkers() {
	s.t.Helper()
	s.create(&carillonv1.JobSpec{
		Id: "marked", Queue: "marked", Schedule: in(0), Payload: []byte(storedPayload), Headers: map[string]string{"trace": storedHeader},
	})
	s.complete(succeeded(s.claimOne("w", "marked"), "w", storedResult), succeededState)
}

// wantMarkersServed requires that the API returns what storeMarkers has stored.
func (s *server) wantMarkersServed() {
	s.t.Helper()
	served := s.job("marked").String() + s.execution(s.onlyExecution("marked").GetId()).String()
	for _, marker := range []string{storedPayload, storedHeader, storedResult} {
		if !strings.Contains(served, marker) {
			s.t.Errorf("%s is not in %s", marker, served)
		}
	}
}

// wantMarkersOnDisk requires each marker in a file with that extension, or, if it is empty, in no file of the data directory.
func (s *server) wantMarkersOnDisk(extension string) {
	s.t.Helper()
	found := map[string][]string{}
	markers := []string{storedPayload, storedHeader, storedResult}
	err := filepath.WalkDir(s.dir, func(path string, entry fs.DirEntry, err error) error {
		var content []byte
		if err == nil && entry.Type().IsRegular() {
			content, err = os.ReadFile(path)
		}
		for _, marker := range markers {
			if bytes.Contains(content, []byte(marker)) {
				found[marker] = append(found[marker], path)
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // a running node has removed it
		}
		return err
	})
	if err != nil {
		s.t.Fatal(err)
	}
	for _, marker := range markers {
		switch paths := found[marker]; {
		case extension == "" && len(paths) > 0:
			s.t.Errorf("%s is readable in %v", marker, paths)
		case extension != "" && !slices.ContainsFunc(paths, func(path string) bool { return filepath.Ext(path) == extension }):
			s.t.Errorf("%s is in %v, and must be in a %s file", marker, paths, extension)
		}
	}
}

// encryption runs a subcommand of 'carillon encryption' on the server's directory.
func (s *server) encryption(command, keyFile string) (status node.EncryptionStatus) {
	s.t.Helper()
	out := s.cli("encryption", command, "--data", s.dir, "--encryption-key-file", keyFile, "-o", "json")
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		s.t.Fatalf("%v: %s", err, out)
	}
	return status
}

func (s *server) wantKeyRefused(keyFile, phrase string) {
	s.t.Helper()
	s.useKeyFile(keyFile)
	s.launch()
	if code := s.exitCode(); code != 1 || !strings.Contains(s.log.String(), phrase) {
		s.t.Errorf("exit code %d, must be 1 and say %q\n%s", code, phrase, s.log)
	}
}

func (s *server) stopCleanly() {
	s.t.Helper()
	if code := s.stop(); code != 0 {
		s.t.Fatalf("exit code %d\n%s", code, s.log)
	}
}

func TestEncryptionHidesPayloadsHeadersAndResultsOnDisk(t *testing.T) {
	parallel(t)
	for _, c := range []struct {
		args       []string
		log, table string
	}{
		{nil, ".log", ".sst"}, // shows that the search finds the markers
		{[]string{"--encryption-key-file", writeKeyFile(t, 1)}, "", ""},
	} {
		s := startServer(t, "", c.args...)
		s.storeMarkers()
		s.kill()
		s.wantMarkersOnDisk(c.log)
		s.start()
		s.wantMarkersServed()
		s.stopCleanly()
		s.wantMarkersOnDisk(c.table)
	}
}

func TestASingleNodeIsEncryptedAndItsKeyRotated(t *testing.T) {
	parallel(t)
	oldKey, bothKeys, newKey := writeKeyFile(t, 1), writeKeyFile(t, 2, 1), writeKeyFile(t, 2)
	s := startServer(t, "")
	s.storeMarkers()
	if out := s.cli("encryption", "status", "--data", s.dir); out != "state     unencrypted\nkey id    -\nkey file  -\n" {
		t.Errorf("status of an unencrypted directory:\n%s", out)
	}
	out, err := exec.Command(binary(t), "encryption", "enable", "--data", s.dir, "--encryption-key-file", oldKey).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "stop the node first") {
		t.Errorf("enable on a running node: %v\n%s", err, out)
	}
	s.kill()
	s.wantKeyRefused(oldKey, "carillon encryption enable --data")
	before := s.encryption("enable", oldKey)
	s.wantMarkersOnDisk("")
	s.wantKeyRefused("", "pass that key with --encryption-key-file")
	s.wantKeyRefused(newKey, "holds the wrong key")
	for keyFile, want := range map[string]string{oldKey: "current", bothKeys: "previous", newKey: "missing"} {
		if got := s.encryption("status", keyFile); got != (node.EncryptionStatus{State: "encrypted", KeyID: before.KeyID, KeyFile: want}) {
			t.Errorf("status %+v, want the key to be %s", got, want)
		}
	}

	s.useKeyFile(bothKeys)
	s.start()
	if got := s.encryption("status", bothKeys); got.KeyFile != "current" || got.KeyID == before.KeyID {
		t.Errorf("status after the rotation: %+v", got)
	}
	s.kill()
	if !strings.Contains(s.log.String(), "rotated the encryption key") {
		t.Errorf("the rotation was not logged\n%s", s.log)
	}
	s.wantKeyRefused(oldKey, "holds the wrong key")
	s.useKeyFile(newKey)
	s.start()
	s.wantMarkersServed()
}

// Recurring jobs keep firing while the nodes are encrypted one at a time, each with its own key.
func TestAClusterIsEncryptedNodeByNode(t *testing.T) {
	parallel(t)
	f := votingFleet(t)
	f.nodes[0].storeMarkers()
	d := f.drill(4)
	for i, s := range f.nodes {
		s.wantMarkersServed()
		s.wantMarkersOnDisk(".log") // not in a table, whose compression can split a marker
		s.stopCleanly()
		f.others(s)[0].wantMarkersServed()
		keyFile := writeKeyFile(t, i)
		s.encryption("enable", keyFile)
		s.useKeyFile(keyFile)
		s.start()
		d.awaitWhole(s)
		s.wantMarkersServed()
	}
	d.end()
	for _, s := range f.nodes {
		s.wantMarkersOnDisk("")
	}
}

// A node with an empty directory receives the markers only in snapshots. The rescue then shows that they are on its disk.
func TestReceivedSnapshotsAreEncryptedAndTheirRescueIsAudited(t *testing.T) {
	parallel(t)
	f := votingFleet(t)
	f.nodes[0].storeMarkers()
	s, keyFile := f.nodes[2], writeKeyFile(t, 1)
	s.stopCleanly()
	if err := os.RemoveAll(s.dir); err != nil {
		t.Fatal(err)
	}
	s.useKeyFile(keyFile)
	s.start()
	// The old store's replicas have the same node name, so the cluster looks whole until that store is gone.
	s.awaitStatus("three voters everywhere again", func(c *carillonv1.GetClusterResponse) bool {
		return len(c.GetNodes()) == 3 && whole(c) && s.metric("carillon_snapshots_received_total") >= float64(len(c.GetShards())) &&
			s.metric("carillon_learners") == 0
	})
	s.wantMarkersOnDisk("")
	awaitVoters(t, s.args[slices.Index(s.args, "--etcd-socket")+1])

	s.stopCleanly()
	for _, other := range f.others(s) {
		other.kill()
	}
	s.mustNotRescue("pass that key with --encryption-key-file", 1, "", "--yes")
	if out, code := s.rescue("", "--yes", "--encryption-key-file", keyFile); code != 0 {
		t.Fatalf("exit code %d\n%s", code, out)
	}
	s.start()
	s.wantMarkersServed()
	s.wantMarkersOnDisk("")
	auditLog := carillonv1connect.NewAuditServiceClient(testnet.RPCClient(s.http, s.url("")))
	await(t, "the rescue is in the audit log", func() bool {
		page, err := try(auditLog.ListAuditRecords, &carillonv1.ListAuditRecordsRequest{})
		return err == nil && slices.ContainsFunc(page.GetRecords(), func(r *carillonv1.AuditRecord) bool {
			return r.GetAction() == "Rescue" && r.GetTarget() == "node/n3" && strings.HasPrefix(r.GetActor(), "os:") &&
				r.GetCategory() == carillonv1.AuditCategory_AUDIT_CATEGORY_RECOVERY
		})
	})
}
