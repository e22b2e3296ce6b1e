package dburl

import (
	"crypto/tls"
	"os"
	"strings"
	"testing"
	"time"
)

func TestUnusableParametersAreNamedWithoutThePassword(t *testing.T) {
	for parameter, scheme := range map[string]string{
		"keepalives_idle=soon": "postgres", "sslcrl=list.pem": "postgres", "gssencmode=require": "postgres", "requirepeer=x": "postgres",
		"ssl_min_protocol_version=9": "postgres", "hostaddr=127.0.0.1,127.0.0.2": "postgres", "oauth_client_secret=s3cret": "postgres",
		"ssl-mode=maybe": "mysql", "sslidentity=me.p12": "mysql", "connect_timeout=soon": "mysql", "tls=true&ssl-mode=REQUIRED": "mysql",
	} {
		_, _, err := Open(scheme + "://app:s3cret@localhost/shop?" + parameter)
		if name, _, _ := strings.Cut(parameter, "="); err == nil || !strings.Contains(err.Error(), name) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: %v", parameter, err)
		}
	}
	for _, url := range []string{"postgres://app:s3cret/shop", "mysql://app:s3cret/shop", "postgres://app:s3cret%/shop", "postgres://app:1/s3cret@localhost"} {
		if _, _, err := Open(url); err == nil || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%s: %v", url, err)
		}
	}
}

func TestPostgreSQLParametersTakeEffect(t *testing.T) {
	c, err := postgresConfig("//app:p@ss+@/shop?host=a:1&host=b:2&sslaccept=strict&ssl_min_protocol_version=TLSv1.3&schema=Shop&options=-c+x%3D+1")
	if err != nil {
		t.Fatal(err)
	}
	if c.Password != "p@ss+" || c.Host != "a" || len(c.Fallbacks) != 1 || c.Fallbacks[0].Port != 2 || c.TLSConfig.InsecureSkipVerify ||
		c.Fallbacks[0].TLSConfig.MinVersion != tls.VersionTLS13 || c.RuntimeParams["search_path"] != `"Shop"` || c.RuntimeParams["options"] != "-c x=+1" {
		t.Errorf("the configuration is %+v", c)
	}
	if c, err := postgresConfig("//%2Frun%2Fshop/shop"); err != nil || c.Host != "/run/shop" {
		t.Errorf("a socket's configuration is %+v: %v", c, err)
	}
	if d, err := (parameters{"keepalives_idle": "30"}).dialer(0); err != nil || !d.KeepAliveConfig.Enable || d.KeepAliveConfig.Idle != 30*time.Second {
		t.Errorf("the dialer is %+v: %v", d, err)
	}
}

func TestSQLiteURLsOfFrameworksFindTheFile(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	if err := os.WriteFile("my shop.db", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, url := range []string{
		"sqlite:my shop.db", "sqlite://" + dir + "/my shop.db", "sqlite:///" + dir + "/my shop.db", "sqlite+aiosqlite:///my%20shop.db",
		"file:./my shop.db?connection_limit=1",
	} {
		db, _, err := Open(url)
		if err == nil {
			err = db.Ping()
			db.Close()
		}
		if err != nil {
			t.Errorf("%s: %v", url, err)
		}
	}
}
