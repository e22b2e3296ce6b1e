//go:build unix

package clusterinit

import (
	"cmp"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
)

// customizedMachine installs n1, and makes the changes that an operator may make on its machine.
func customizedMachine(t *testing.T) *machine {
	newCluster(t)
	m := &machine{t: t, name: "n1"}
	check(t, os.Mkdir("etc", 0o700))
	check(t, os.Rename("prod/n1", m.path("")))
	m.write(configFile, string(m.read(configFile))+"log-level: debug\n")
	m.write(dataKeyFile, string(newSecret()))
	m.write(tokenFile, "")
	return m
}

// changedBy returns the names of the installed files that an action changes.
func (m *machine) changedBy(action func()) string {
	before := readFiles(m.t)
	action()
	after := readFiles(m.t)
	var changed []string
	for _, path := range slices.Sorted(maps.Keys(after)) {
		name, isInstalled := strings.CutPrefix(path, m.path("")+"/")
		if isInstalled && before[path] != after[path] {
			changed = append(changed, name)
		}
	}
	return strings.Join(changed, " ")
}

func TestRenewalChangesOnlyCertificates(t *testing.T) {
	m := customizedMachine(t)
	write(t, "recovery-kit/settings.yaml", "shards: 3")
	initialize(t, "--renew-certificates", exit.OK, "cluster install")
	if got := m.changedBy(func() { m.install(exit.OK, "") }); got != "server-key.pem server.pem" {
		t.Errorf("the renewal changed %q", got)
	}
	initialize(t, "--renew-certificates", exit.OK, "")
	if got := m.changedBy(func() { m.install(exit.OK, "") }); got != "server.pem" {
		t.Errorf("a renewal with the key at hand changed %q", got)
	}
}

func TestAnUpdateKeepsTheNodesOwnSettingsAndKeys(t *testing.T) {
	m := customizedMachine(t)
	write(t, "recovery-kit/settings.yaml", "outboxes: [{name: shop, database-url-file: $CONFIG_DIR/shop.url}]")
	write(t, "recovery-kit/shop.url", "sqlite:shop.db")
	initialize(t, "--host jobs.example.com", exit.OK, "cluster install")
	var out string
	if got := m.changedBy(func() { out = m.install(exit.OK, "") }); got != "carillon.yaml server-key.pem server.pem shop.url" {
		t.Errorf("the update changed %q", got)
	}
	if !strings.Contains(out, "admin.token, data.key") {
		t.Errorf("the kept files are not reported:\n%s", out)
	}
	wantSetting(t, "../"+m.path(configFile), "log-level", "debug")
	wantSetting(t, "../"+m.path(configFile), "allowed-host", "jobs.example.com")
	if got := m.changedBy(func() { m.install(exit.OK, "") }); got != "" {
		t.Errorf("a repeated update changed %q", got)
	}
}

func TestInstalledFilesGetTheOwnerAndModeOfTheNodesFiles(t *testing.T) {
	m := customizedMachine(t)
	owner := cmp.Or(os.Geteuid(), 4242) // only root can give files away
	for _, name := range []string{dataKeyFile, certKeyFile} {
		check(t, errors.Join(os.Chown(m.path(name), owner, -1), os.Chmod(m.path(name), 0o400)))
	}
	takeStep(t, "trust")
	m.install(exit.OK, "")
	for _, name := range []string{additionalSecretFile, certKeyFile} {
		info, err := os.Stat(m.path(name))
		check(t, err)
		if got := int(info.Sys().(*syscall.Stat_t).Uid); got != owner || info.Mode() != 0o400 {
			t.Errorf("%s has the owner %d and the mode %v", name, got, info.Mode())
		}
	}
}

func TestAnUpdateKeepsACertificateFromAnotherAuthority(t *testing.T) {
	m := customizedMachine(t)
	_, err := certs.Directory("public").IssueServer(certs.DefaultLifetime, "127.0.0.1")
	check(t, err)
	check(t, os.Rename("public/"+certFile, m.path(certFile)))
	check(t, os.Rename("public/"+certKeyFile, m.path(certKeyFile)))
	initialize(t, "", exit.OK, "")
	if got := m.changedBy(func() { m.install(exit.OK, "") }); got != "" {
		t.Errorf("the update changed %q", got)
	}
}

func TestALeftoverDirectoryDoesNotBringBackTheOldAuthority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := customizedMachine(t)
		const unchecked = " --skip-node n1 --skip-node n2 --skip-node n3"
		takeStep(t, "trust")
		m.install(exit.OK, "")
		check(t, os.Rename("prod/n1", "leftover"))
		time.Sleep(time.Minute)
		for _, step := range []string{"switch", "retire"} {
			takeStep(t, step+unchecked)
			m.install(exit.OK, "")
		}
		got := m.changedBy(func() { runLine(t, "install --from leftover --to etc/n1", exit.Failed, "is out of date") })
		if got != "" {
			t.Errorf("a refused update changed %q", got)
		}
	})
}

func TestWrongFilesAreNotInstalled(t *testing.T) {
	m := customizedMachine(t)
	refuse := func(from, message string) {
		t.Helper()
		got := m.changedBy(func() { runLine(t, "install --to etc/n1 --from "+from, exit.Failed, message) })
		if got != "" && got != configFile+draftSuffix {
			t.Errorf("%s: a refused update changed %q", from, got)
		}
	}
	refuse("prod/n2", "is for the node n2")
	refuse("prod", "server.pem is missing")
	runLine(t, "init --dir other "+threeNodes, exit.OK, "")
	refuse("other/n1", "no cluster secret in common")
	check(t, os.RemoveAll("other/n1"))
	runLine(t, "init --dir other --renew-certificates", exit.OK, "")
	refuse("other/n1", "is not from an authority in")
	check(t, os.RemoveAll("prod/n2"))
	initialize(t, "--renew-certificates", exit.OK, "")
	refuse("prod/n2", "is for another node")
	runLine(t, "install --from prod/n1 --to empty", exit.Failed, "for a new node")

	write(t, "recovery-kit/settings.yaml", "log-level: warn")
	takeStep(t, "trust")
	refuse("prod/n1", "log-level: is already set")
	m.write(configFile, "shards: 3\n"+string(m.read(configFile)))
	refuse("prod/n1", "was edited above its marker")
	check(t, os.Remove("prod/n1/"+additionalSecretFile))
	refuse("prod/n1", additionalSecretFile+" is missing")
}
