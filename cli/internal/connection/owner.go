package connection

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/user"
	"path/filepath"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// The server in carillon cron serves only the user who runs it. It leaves a token in that user's home directory, where the user's other
// commands find it by the server's address. Each start has a new token, so one that is left behind after a crash is worthless.

// SaveOwnerToken stores the token of a server on this host, and returns the path of the file.
func SaveOwnerToken(hostPort, token string) (string, error) {
	path, err := ownerTokenPath(hostPort)
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return "", err
	}
	return path, atomicfile.Write(path, []byte(token+"\n"), 0o600)
}

// ownerTokenPath ignores the XDG variables, which a service and a login shell seldom share. The name of the file includes that of the
// host, because hosts may share a home directory.
func ownerTokenPath(hostPort string) (string, error) {
	home, err := os.UserHomeDir()
	if err != nil { // a service often has no HOME
		self, err := user.Current()
		if err != nil {
			return "", fmt.Errorf("find the home directory: %w", err)
		}
		home = self.HomeDir
	}
	hostname, err := os.Hostname()
	name := url.PathEscape("cron-"+hostname+"-"+strings.ReplaceAll(hostPort, ":", "-")) + ".token"
	return filepath.Join(home, ".local", "state", "carillon", name), err
}

// useOwnerToken gives settings without credentials the token that SaveOwnerToken has stored for their address, if there is one.
func (n *Settings) useOwnerToken() {
	urls := addressURLs(n.Address(), "http")
	address, err := url.Parse(urls[0])
	if err != nil || len(urls) > 1 || cmp.Or(n.Token, n.TokenFile, n.ClientCert) != "" {
		return
	}
	if address.Hostname() == "localhost" { // it may resolve to ::1, where another user can listen on the same port
		address.Host = net.JoinHostPort("127.0.0.1", address.Port())
	}
	path, err := ownerTokenPath(address.Host)
	if err != nil || !IsRegularFile(path) {
		return
	}
	n.TokenFile = path
	if address.Scheme == "http" { // the token does not leave this host
		n.Addr, n.PlaintextToken = address.String(), true
	}
}
