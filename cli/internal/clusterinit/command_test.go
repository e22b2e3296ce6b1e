package clusterinit

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
)

const threeNodes = "--node n1=127.0.0.1:1 --node n2=localhost:2 --node n3=[::1]:3 "

// initialize runs the command on the directory prod, checks its exit code and a part of its messages, and returns its result.
func initialize(t *testing.T, args string, code int, message string) string {
	t.Helper()
	return runLine(t, "init --dir prod "+args, code, message)
}

func runLine(t *testing.T, args string, code int, message string) string {
	t.Helper()
	var out, errs strings.Builder
	app := cmd.NewApp(&cmd.Command{Name: "carillon", Subcommands: []*cmd.Command{Command(), InstallCommand()}}, "", nil)
	got := cmd.Run(t.Context(), app, strings.Fields("carillon "+args), nil, &out, &errs)
	if got != code || !strings.Contains(errs.String(), message) {
		t.Errorf("%s: exit %d, want %d and %q:\n%s", args, got, code, message, &errs)
	}
	return out.String()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newCluster initializes prod in a new working directory, and returns its files.
func newCluster(t *testing.T) map[string]string {
	t.Chdir(t.TempDir())
	initialize(t, threeNodes+"--archive-to s3://backups/prod --archive-s3-profile elsewhere", exit.OK, "Next steps")
	return readFiles(t)
}

func readFiles(t *testing.T) map[string]string {
	files := map[string]string{}
	check(t, filepath.Walk(".", func(path string, info fs.FileInfo, err error) error {
		if err != nil || info.IsDir() {
			return err
		}
		if info.Mode()&0o077 != 0 && info.Name() != certFile && info.Name() != authorityFile {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
		text, err := os.ReadFile(path)
		files[strings.TrimPrefix(path, "prod/")] = string(text)
		return err
	}))
	return files
}

func write(t *testing.T, name, text string) {
	check(t, os.WriteFile("prod/"+name, []byte(text), 0o600))
}

func wantSetting(t *testing.T, file, key, want string) {
	t.Helper()
	entries, err := input.ReadConfig("prod/" + file)
	check(t, err)
	for _, e := range entries {
		if e.Key == key && e.Values[0] == want {
			return
		}
	}
	t.Errorf("%s lacks %s: %s in %v", file, key, want, entries)
}

func TestOnlyTheKitHasTheKeysOfTheAuthorityAndTheArchive(t *testing.T) {
	files := newCluster(t)
	for name, text := range files {
		if filepath.Dir(name) != kitDir && (strings.Contains(text, "AGE-SECRET") || strings.Contains(text, files["recovery-kit/ca-key.pem"])) {
			t.Errorf("%s has one of them", name)
		}
	}
}

func TestARepeatedRunWritesOnlyWhatIsMissing(t *testing.T) {
	for name := range newCluster(t) {
		if dir := filepath.Dir(name); dir != "n2" && dir != adminDir {
			continue
		}
		want := readFiles(t)
		check(t, os.Remove("prod/"+name))
		initialize(t, threeNodes, exit.OK, "")
		got := readFiles(t)
		if strings.HasPrefix(name, "n2/server") {
			want[name], want["n2/server.pem"] = got[name], got["n2/server.pem"]
		}
		_, err := certs.Pair{Cert: []byte(got["n2/server.pem"]), Key: []byte(got["n2/server-key.pem"])}.TLS()
		if err != nil || !maps.Equal(got, want) {
			t.Errorf("after the loss of %s, the files differ (%v)", name, err)
		}
	}
}

func TestLostOrDifferentKeysAreNeverReplaced(t *testing.T) {
	newCluster(t)
	for _, name := range []string{archiveKeyFile, dataKeyFile, secretFile, tokenFile, "ca-key.pem", layoutFile, ""} {
		path := filepath.Join("prod", kitDir, name)
		check(t, os.Rename(path, "away"))
		initialize(t, threeNodes, exit.Failed, filepath.Base(path))
		check(t, os.Rename("away", path))
	}
	write(t, "n1/data.key", "rotated")
	want := readFiles(t)
	initialize(t, "", exit.OK, "n1/data.key differs")
	write(t, "n2/cluster-secret", "rotated")
	want["n2/cluster-secret"] = "rotated"
	initialize(t, "", exit.Failed, "n2/cluster-secret differs")
	initialize(t, "--new-cluster-secret", exit.Failed, "n1 already has a secret")
	initialize(t, "--dir prod/recovery-kit", exit.Failed, "is itself a recovery kit")
	if !maps.Equal(readFiles(t), want) {
		t.Error("a refused run changed files")
	}
}

func TestCertificatesAreRenewedWithTheSameKey(t *testing.T) {
	newCluster(t)
	authority, err := certs.Directory("prod/recovery-kit").Authority()
	check(t, err)
	for days, want := range map[time.Duration]string{179: "[server.pem]", 181: "[]"} {
		pair, err := authority.Server(days*24*time.Hour, "127.0.0.1")
		check(t, err)
		write(t, "n1/server.pem", string(pair.Cert))
		write(t, "n1/server-key.pem", string(pair.Key))
		var r report
		check(t, json.Unmarshal([]byte(initialize(t, "-o json", exit.OK, "")), &r))
		if got := fmt.Sprint(r.Nodes[0].Written); got != want || readFiles(t)["n1/server-key.pem"] != string(pair.Key) {
			t.Errorf("with %d days left, it wrote %s, want %s and the same key", days, got, want)
		}
	}
	if out := initialize(t, "--host jobs.example.com", exit.OK, ""); strings.Count(out, certFile) != 3 {
		t.Errorf("a new host needs three new certificates:\n%s", out)
	}
}

func TestChangingNodesKeepsTheOperatorsSettings(t *testing.T) {
	files := newCluster(t)
	write(t, "recovery-kit/settings.yaml", "---\r\ntls-cert: other.pem")
	write(t, "n1/carillon.yaml", files["n1/carillon.yaml"]+"log-level: debug\n")
	write(t, "n2/carillon.yaml", "log-level: warn\n"+files["n2/carillon.yaml"])
	initialize(t, "--remove n3 --node n4=127.0.0.1:4 --node n1=127.0.0.2:1", exit.OK, "n2/carillon.yaml was edited")
	for _, file := range []string{"n1/carillon.yaml", "n2/carillon.yaml.new", "n4/carillon.yaml"} {
		wantSetting(t, file, "peers", "n1=127.0.0.2:1,n2=localhost:2,n4=127.0.0.1:4")
		wantSetting(t, file, "archive-s3-profile", "elsewhere")
		wantSetting(t, file, "tls-cert", "other.pem")
	}
	wantSetting(t, "n1/carillon.yaml", "log-level", "debug")
	wantSetting(t, "n2/carillon.yaml", "log-level", "warn")
	write(t, "recovery-kit/settings.yaml", "log-level: error")
	initialize(t, "", exit.Failed, "log-level: is already set")
	wantSetting(t, "n1/carillon.yaml", "log-level", "debug")
}

func TestARestoreGetsANewSecretAndTheKitKeepsTheOldOne(t *testing.T) {
	old := newCluster(t)["n1/cluster-secret"]
	for _, name := range []string{"n1", "n2", "n3"} {
		check(t, os.RemoveAll("prod/"+name))
	}
	initialize(t, "--new-cluster-secret", exit.OK, "Restore the archive")
	files := readFiles(t)
	if now := files["n1/cluster-secret"]; now == old || now != files["recovery-kit/cluster-secret"] || files["recovery-kit/cluster-secret.old-1"] != old {
		t.Error("the nodes and the kit do not have the expected secrets")
	}
}

func TestInvalidLayoutsWriteNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	largest := "--node " + strings.Repeat("n", 64) + "=127.0.0.1:4"
	for i := 5; i <= 15; i++ {
		largest += fmt.Sprintf(" --node n%d=127.0.0.1:%[1]d", i)
	}
	initialize(t, "--node a=localhost:1 --node b=localhost:2", exit.Usage, "at least 3")
	for _, c := range [][2]string{
		{"--node localhost:4", "is not NAME=HOST:PORT"},
		{"--node a=localhost:4,b=localhost:5", "repeat the flag"},
		{"--node a=localhost", "not host:port"},
		{"--node a=localhost:2", "twice"},
		{"--node n1=localhost:4", "twice"},
		{"--node N1=localhost:4", "only in case"},
		{"--node ../a=localhost:4", "a name has"},
		{"--node admin=localhost:4", "a name has"},
		{"--node " + strings.Repeat("n", 65) + "=localhost:4", "a name has"},
		{"--node a=example.com:4", "loopback"},
		{"--node a=localhost:4,zone=z", "has no zone"},
		{"--node a=localhost:4 --data /d", "share --data"},
		{largest + " --node a=localhost:16", "the limit is 15"},
		{"--data d", "absolute"},
		{"--data /d --archive-to /d/a", "in the data directory"},
		{"--region e/u", "the region"},
		{"--standby a=localhost:4", "together"},
		{"--standby a=localhost:4 --standby-region us", "needs --region"},
		{"--standby a=localhost:4 --standby-region us --region us", "must differ"},
		{"--archive-to http://localhost/b", "--archive-s3-endpoint"},
		{"--archive-to s3://backups --archive-s3-endpoint localhost/b", "S3 endpoint must be"},
		{"--archive-s3-region r", "need --archive-to"},
		{"--host a:1", "--host"},
	} {
		initialize(t, threeNodes+c[0], exit.Usage, c[1])
	}
	if len(readFiles(t)) > 0 {
		t.Fatal("files were written")
	}
	initialize(t, threeNodes+largest+" --region eu", exit.OK, "nothing is backed up")
	initialize(t, "--region us", exit.Usage, "cannot be renamed")
}
