package peer

import (
	"bytes"
	"crypto/tls"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestFilesAreReadableUntilClosed(t *testing.T) {
	c := testCredentials(t, "one", "s1")
	for name, open := range map[string]func() (*Files, error){"preferred": c.OpenFiles, "temporary": c.temporaryFiles} {
		files, err := open()
		if err != nil {
			t.Fatal(err)
		}
		for range 2 { // etcd reads them for every connection
			if _, err := tls.LoadX509KeyPair(files.Cert, files.Key); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if err := files.Close(); err != nil {
			t.Error(err)
		}
		if _, err := tls.LoadX509KeyPair(files.Cert, files.Key); err == nil {
			t.Errorf("%s: the key is readable after Close", name)
		}
	}
}

func TestRemoveTLSFilesLeavesTheOperatorsFiles(t *testing.T) {
	dir := t.TempDir()
	err := errors.Join(testCredentials(t, "one", "s1").WriteTLSFiles(dir), os.WriteFile(filepath.Join(dir, KeyFile+".tmp"), nil, 0o600),
		os.WriteFile(filepath.Join(dir, "server.pem"), nil, 0o600), RemoveTLSFiles(dir))
	if left, _ := os.ReadDir(dir); err != nil || len(left) != 1 || left[0].Name() != "server.pem" {
		t.Errorf("left %v, error %v", left, err)
	}
	err = errors.Join(os.WriteFile(filepath.Join(dir, CAFile), nil, 0o600), RemoveTLSFiles(dir))
	if left, _ := os.ReadDir(dir); err != nil || len(left) != 2 {
		t.Errorf("without a node's key: left %v, error %v", left, err)
	}
}

func TestDerivedKeysAreNotTheKeyOfTheCA(t *testing.T) {
	secret := Secret{value: []byte("the cluster's secret")}
	seed, seedErr := secret.derive(purposeCAKey, 32)
	key, err := secret.DeriveKey(purposeCAKey)
	if err := errors.Join(seedErr, err); err != nil || len(key) != 32 || bytes.Equal(key, seed) {
		t.Errorf("got %d bytes, error %v", len(key), err)
	}
}
