package clusterinit

import (
	"maps"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

func TestMistakesInTheSettingsReachNoNode(t *testing.T) {
	newCluster(t)
	for _, c := range []struct {
		text    string
		code    int
		message string
	}{
		{"log_level: debug", exit.Usage, `unknown key "log_level"`},
		{"shards: many", exit.Usage, "shards:"},
		{"relays: [{name: a, queue: a, url: 'http://127.0.0.1:1'}]", exit.Usage, "relay a: url:"},
		{"archive-to: /elsewhere", exit.Failed, "archive-to: remove this line"},
		{"archive-recipient: age1other", exit.Failed, "archive-recipient: must also list"},
		{"tls-key: $CONFIG_DIR/./ca-key.pem", exit.Failed, "tls-key: ca-key.pem must stay offline"},
		{"encryption-key-file: $CONFIG_DIR/archive.key", exit.Failed, "encryption-key-file: archive.key must stay offline"},
		{"tls-key: $CONFIG_DIR/../key.pem", exit.Failed, "tls-key: ../key.pem must be directly in"},
	} {
		write(t, "recovery-kit/settings.yaml", c.text)
		want := readFiles(t)
		initialize(t, "--node n4=127.0.0.1:4", c.code, "settings.yaml:1: "+c.message)
		if !maps.Equal(readFiles(t), want) {
			t.Errorf("%s: a refused run changed files", c.text)
		}
	}
}

func TestSettingsThatServeWouldRefuseReachNoNode(t *testing.T) {
	newCluster(t)
	for _, text := range []string{"log-level: warning", "cache-bytes: 1", "event-retention: 0s", "join: 127.0.0.1:9", "listen: nowhere"} {
		write(t, "recovery-kit/settings.yaml", text)
		want := readFiles(t)
		key, _, _ := strings.Cut(text, ":")
		initialize(t, "--node n4=127.0.0.1:4", exit.Usage, key+" is set by prod/recovery-kit/settings.yaml:1")
		if !maps.Equal(readFiles(t), want) {
			t.Errorf("%s: a refused run changed files", text)
		}
	}
}

func TestNodesGetTheFilesThatTheSettingsName(t *testing.T) {
	newCluster(t)
	write(t, "recovery-kit/settings.yaml", `shards: 3
outboxes: [{name: shop, database-url-file: $CONFIG_DIR/shop.url}]
relays: [{name: a, queue: a, url: "http://127.0.0.1:1", allow-private: true, secret-file: $CONFIG_DIR/a.secret}]
notifications: [{name: a, all-tenants: true, slack-url-file: $CONFIG_DIR/slack.url}, {name: b, slack-url: "http://127.0.0.1:1/b"}]`)
	initialize(t, "", exit.OK, "the kit lacks shop.url")
	write(t, "recovery-kit/shop.url", "sqlite:shop.db")
	initialize(t, "--node n4=127.0.0.1:4", exit.OK, "")
	files := readFiles(t)
	for dir, want := range map[string]string{"n1": "sqlite:shop.db", "n4": "sqlite:shop.db", adminDir: ""} {
		if got := files[dir+"/shop.url"]; got != want {
			t.Errorf("%s/shop.url has %q, want %q", dir, got, want)
		}
	}
}

func TestNodesOnAllInterfacesKnowTheirAddress(t *testing.T) {
	t.Chdir(t.TempDir())
	initialize(t, "--node a=a.test:1 --node b=b.test:1 --node c=c.test:1", exit.OK, "")
	wantSetting(t, "a/carillon.yaml", "advertise", "a.test:1")
}

func TestTheArchiveCanBeTurnedOff(t *testing.T) {
	newCluster(t)
	write(t, "recovery-kit/settings.yaml", "archive-off: true")
	initialize(t, "--archive-to= --archive-s3-profile=", exit.OK, "nothing is backed up")
}

func TestADirectoryArchiveComesWithItsRequirements(t *testing.T) {
	t.Chdir(t.TempDir())
	initialize(t, "--node a=127.0.0.1:1 --node b=127.0.0.2:1 --node c=127.0.0.3:1 --archive-to /mnt/a", exit.OK, "Mount /mnt/a")
	initialize(t, "--data "+unitDataDir, exit.OK, "ReadWritePaths")
}
