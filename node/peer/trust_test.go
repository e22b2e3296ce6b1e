package peer

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

const sharedSecret = "0123456789abcdef0123456789abcdef"

func inUTF16(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// secretFiles are the ways in which editors and shells save one secret.
func secretFiles(secret string) map[string]string {
	return map[string]string{
		"plain":                 secret + "\n",
		"UTF-8 BOM":             "\ufeff" + secret + "\r\n",
		"UTF-8 BOM, blank line": "\ufeff\r\n" + secret,
		"UTF-16 LE":             inUTF16(binary.LittleEndian, secret+"\r\n"),
		"UTF-16 BE":             inUTF16(binary.BigEndian, secret+"\n"),
	}
}

func credentialsOfFile(t *testing.T, content string) *Credentials {
	t.Helper()
	secret, err := ParseSecret([]byte(content))
	if err != nil {
		t.Fatal(err)
	}
	c, err := NewCredentials(secret, "s1", Failover{}, func(Failover, bool) {})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func signCA(t *testing.T, template, parent *x509.Certificate, parentKey ed25519.PrivateKey) *x509.Certificate {
	t.Helper()
	der, err := x509.CreateCertificate(rand.Reader, template, parent, template.PublicKey, parentKey)
	if err != nil {
		t.Fatal(err)
	}
	certificate, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return certificate
}

// releasedCA returns the CA that versions up to 0.5.0 derive from a secret. It allows no intermediate.
func releasedCA(t *testing.T, secret Secret) (*x509.Certificate, ed25519.PrivateKey) {
	t.Helper()
	ca, key, err := deriveCA(secret)
	if err != nil {
		t.Fatal(err)
	}
	ca.SerialNumber, ca.MaxPathLen, ca.MaxPathLenZero = big.NewInt(1), 0, true
	return signCA(t, ca, ca, key), key
}

// releasedCredentials are those of version 0.5.0. If the file has a byte order mark, the CA of its undecoded bytes signs the node's
// certificate, and is itself an intermediate under the CA of the decoded secret.
func releasedCredentials(t *testing.T, content string) *Credentials {
	t.Helper()
	secret, err := ParseSecret([]byte(content))
	if err != nil {
		t.Fatal(err)
	}
	root, key := releasedCA(t, secret)
	root.SerialNumber, root.MaxPathLen, root.MaxPathLenZero = big.NewInt(2), 1, false
	root = signCA(t, root, root, key)
	raw := Secret{value: []byte(strings.TrimSpace(content))}
	c, err := NewCredentials(raw, "s1", Failover{}, func(Failover, bool) {})
	if err != nil {
		t.Fatal(err)
	}
	c.pool = x509.NewCertPool()
	c.pool.AddCert(root)
	if !bytes.Equal(raw.value, secret.value) {
		rawCA, _ := releasedCA(t, raw)
		c.pool.AddCert(rawCA)
		bridge := *rawCA
		bridge.SerialNumber, bridge.AuthorityKeyId = big.NewInt(3), root.SubjectKeyId
		c.leaf.Certificate = append(c.leaf.Certificate, signCA(t, &bridge, root, key).Raw)
	}
	return c
}

// viaFiles returns the credentials as etcd loads them.
func viaFiles(t *testing.T, c *Credentials) *Credentials {
	t.Helper()
	dir := t.TempDir()
	if err := c.WriteTLSFiles(dir); err != nil {
		t.Fatal(err)
	}
	leaf, err := tls.LoadX509KeyPair(filepath.Join(dir, CertFile), filepath.Join(dir, KeyFile))
	if err != nil {
		t.Fatal(err)
	}
	roots, err := os.ReadFile(filepath.Join(dir, CAFile))
	if err != nil {
		t.Fatal(err)
	}
	loaded := &Credentials{leaf: leaf, pool: x509.NewCertPool()}
	loaded.pool.AppendCertsFromPEM(roots)
	return loaded
}

// connects reports whether both sides complete a handshake.
func connects(t *testing.T, client, server *Credentials) bool {
	t.Helper()
	listener, err := tls.Listen("tcp", "127.0.0.1:0", server.serverConfig())
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	accepted := make(chan error, 1)
	go func() {
		conn, err := listener.Accept()
		if err == nil {
			defer conn.Close()
			err = conn.(*tls.Conn).Handshake()
		}
		accepted <- err
	}()
	conn, err := tls.Dial("tcp", listener.Addr().String(), client.clientConfig())
	if err == nil {
		defer conn.Close()
	}
	return <-accepted == nil && err == nil
}

func TestNodesConnectHoweverTheirSecretFilesAreEncoded(t *testing.T) {
	for clientName, clientFile := range secretFiles(sharedSecret) {
		client := credentialsOfFile(t, clientFile)
		for serverName, serverFile := range secretFiles(sharedSecret) {
			server := credentialsOfFile(t, serverFile)
			if !connects(t, client, server) || !connects(t, viaFiles(t, client), viaFiles(t, server)) {
				t.Errorf("%s cannot connect to %s", clientName, serverName)
			}
		}
		for otherName, otherFile := range secretFiles("another secret of enough length") {
			if connects(t, client, credentialsOfFile(t, otherFile)) {
				t.Errorf("%s connects to %s with another secret", clientName, otherName)
			}
		}
	}
}

func TestUpgradedNodeConnectsToReleasedNodeWithTheSameSecretFile(t *testing.T) {
	files := secretFiles(sharedSecret)
	files["long enough only in UTF-16"] = inUTF16(binary.LittleEndian, "12345678")
	for name, file := range files {
		released, upgraded := releasedCredentials(t, file), credentialsOfFile(t, file)
		for _, c := range []*Credentials{upgraded, viaFiles(t, upgraded)} {
			if !connects(t, c, released) || !connects(t, released, c) {
				t.Errorf("%s: the upgraded and the released node cannot connect in both directions", name)
			}
		}
	}
}

func TestSecretFileLimits(t *testing.T) {
	longest := strings.Repeat("x", maxSecret)
	for name, c := range map[string]struct{ content, want string }{
		"largest file":        {sharedSecret + strings.Repeat(" ", maxSecretFile-len(sharedSecret)), ""},
		"larger file":         {sharedSecret + strings.Repeat(" ", maxSecretFile-len(sharedSecret)+1), "more than 262144 bytes"},
		"longest in UTF-16":   {inUTF16(binary.LittleEndian, longest+"\r\n"), ""},
		"longer in UTF-16":    {inUTF16(binary.LittleEndian, longest+"x"), "more than 65536 bytes"},
		"only a BOM":          {"\ufeff\r\n", "it is empty"},
		"blank lines, UTF-16": {inUTF16(binary.LittleEndian, strings.Repeat("\r\n", 10)), "it is empty"},
	} {
		path := filepath.Join(t.TempDir(), "secret")
		write(t, path, c.content, 0o600)
		_, err := LoadSecret(path)
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}
