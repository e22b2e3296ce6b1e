package certs

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// DefaultLifetime is how long a server or client certificate is valid unless its user chooses otherwise.
const DefaultLifetime = 365 * 24 * time.Hour

// Directory is a directory with an authority, in ca.pem and ca-key.pem, and the certificates that it has issued.
type Directory string

// Issued describes a certificate that was written to a Directory.
type Issued struct {
	CAFile   string    `json:"caFile"`
	CertFile string    `json:"certFile"`
	KeyFile  string    `json:"keyFile"`
	Names    []string  `json:"names"`
	Expires  time.Time `json:"expireTime"`
}

// IssueServer writes server.pem and server-key.pem, replacing earlier ones. It creates the directory and its authority if there is
// none.
func (d Directory) IssueServer(lifetime time.Duration, hosts ...string) (Issued, error) {
	if !d.has("ca") {
		if err := d.CreateAuthority(); err != nil {
			return Issued{}, fmt.Errorf("create the authority: %w", err)
		}
	}
	authority, err := d.Authority()
	if err != nil {
		return Issued{}, err
	}
	pair, err := authority.Server(lifetime, hosts...)
	if err != nil {
		return Issued{}, err
	}
	return d.save("server", pair, hosts)
}

// unsafeInFileName matches the characters of a URI that do not belong in a file name.
var unsafeInFileName = regexp.MustCompile(`[^A-Za-z0-9._-]+`)

// IssueClient writes client-NAME.pem and client-NAME-key.pem. It replaces an earlier certificate only if that has the same name.
func (d Directory) IssueClient(lifetime time.Duration, name string) (Issued, error) {
	if !d.has("ca") {
		return Issued{}, fmt.Errorf("%s has no authority; create one with 'carillon certs create'", d)
	}
	authority, err := d.Authority()
	if err != nil {
		return Issued{}, err
	}
	base := "client-" + unsafeInFileName.ReplaceAllString(name, "_")
	if d.has(base) && d.subject(base) != name {
		certFile, keyFile := d.paths(base)
		return Issued{}, fmt.Errorf("%s or %s exists and belongs to another name; move it away first", certFile, keyFile)
	}
	pair, err := authority.Client(lifetime, name)
	if err != nil {
		return Issued{}, err
	}
	return d.save(base, pair, []string{name})
}

func (d Directory) paths(base string) (certFile, keyFile string) {
	return filepath.Join(string(d), base+".pem"), filepath.Join(string(d), base+"-key.pem")
}

// has reports whether either file of a pair may exist.
func (d Directory) has(base string) bool {
	certFile, keyFile := d.paths(base)
	_, certErr := os.Lstat(certFile)
	_, keyErr := os.Lstat(keyFile)
	return !errors.Is(certErr, os.ErrNotExist) || !errors.Is(keyErr, os.ErrNotExist)
}

// subject returns the name that a pair was issued to, or "" if it cannot be read.
func (d Directory) subject(base string) string {
	leaf, err := readLeaf(d.paths(base))
	if err != nil {
		return ""
	}
	return leaf.Subject.CommonName
}

// CreateAuthority writes a new authority, replacing an earlier one.
func (d Directory) CreateAuthority() error {
	if err := os.MkdirAll(string(d), 0o700); err != nil {
		return err
	}
	authority, err := NewAuthority()
	if err != nil {
		return err
	}
	_, err = d.save("ca", authority.Pair, nil)
	return err
}

// Authority loads the directory's authority, and fails if that has expired.
func (d Directory) Authority() (*Authority, error) {
	authority, err := d.AuthorityEvenIfExpired()
	if err == nil && authority.HasExpired() {
		return nil, d.unusable(errors.New("it has expired"))
	}
	return authority, err
}

// AuthorityEvenIfExpired loads the directory's authority.
func (d Directory) AuthorityEvenIfExpired() (authority *Authority, err error) {
	pair, err := ReadPair(d.paths("ca"))
	if err == nil {
		authority, err = LoadAuthority(pair)
	}
	if err != nil {
		return nil, d.unusable(err)
	}
	return authority, nil
}

func (d Directory) unusable(err error) error {
	return fmt.Errorf("load the authority in %s: %w (restore ca.pem and ca-key.pem, or use another directory)", d, err)
}

func (d Directory) save(base string, pair Pair, names []string) (Issued, error) {
	parsed, err := pair.TLS()
	if err != nil {
		return Issued{}, err
	}
	issued := Issued{Names: names, Expires: parsed.Leaf.NotAfter}
	issued.CAFile, _ = d.paths("ca")
	issued.CertFile, issued.KeyFile = d.paths(base)
	if err := atomicfile.Write(issued.KeyFile, pair.Key, 0o600); err != nil {
		return Issued{}, fmt.Errorf("write %s: %w", issued.KeyFile, err)
	}
	if err := atomicfile.Write(issued.CertFile, pair.Cert, 0o644); err != nil {
		return Issued{}, fmt.Errorf("write %s: %w", issued.CertFile, err)
	}
	return issued, os.Chmod(issued.CertFile, 0o644) // a certificate is public, whatever the umask
}
