package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/clusterinit"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
)

// These files and directories hold the credentials of a secure local cluster.
const (
	localCerts         = "certs"
	localAdminToken    = "admin-token"
	localEncryptionKey = "encryption-key"
)

// checkSecurity refuses to restart a cluster with a different choice of --secure: its stores are either encrypted or not, and only
// a new cluster enforces authentication by itself.
func (l *local) checkSecurity() error {
	exists := func(name string) bool {
		_, err := os.Stat(filepath.Join(l.dir, name))
		return !errors.Is(err, os.ErrNotExist)
	}
	switch wasSecure := exists(localEncryptionKey); {
	case !exists("n1") || wasSecure == l.secure:
		return nil
	case wasSecure:
		return fmt.Errorf("the cluster in %s was created with --secure; add that flag, or choose another --data", l.dir)
	}
	return fmt.Errorf("the cluster in %s was created without --secure; choose another --data for a secure one", l.dir)
}

// prepareSecurity creates the missing credentials and renews the server certificate. It prints the environment with which clients
// reach the nodes at addrs, and returns the flags of serve that use the credentials.
func (l *local) prepareSecurity(addrs []string) (flags []string, err error) {
	dir, err := filepath.Abs(l.dir) // the environment is for other terminals, which may be in other directories
	if err != nil {
		return nil, fmt.Errorf("resolve %s: %w", l.dir, err)
	}
	token, key := filepath.Join(dir, localAdminToken), filepath.Join(dir, localEncryptionKey)
	if err := errors.Join(clusterinit.MakeSecret(token), clusterinit.MakeSecret(key)); err != nil {
		return nil, err
	}
	server, err := certs.Directory(filepath.Join(dir, localCerts)).IssueServer(certs.DefaultLifetime, "localhost", "127.0.0.1")
	if err != nil {
		return nil, err
	}
	_, err = fmt.Fprintf(l.environment, "# To use the cluster, run this in another terminal:\n"+
		"export CARILLON_ADDR=%s\nexport CARILLON_TLS_CA=%s\nexport CARILLON_TOKEN_FILE=%s\n",
		output.ShellWords("https://"+strings.Join(addrs, ",https://")), output.ShellWords(server.CAFile), output.ShellWords(token))
	return []string{
		"--tls-cert", server.CertFile, "--tls-key", server.KeyFile, "--tls-client-ca", server.CAFile,
		"--admin-token-file", token, "--encryption-key-file", key,
	}, err
}
