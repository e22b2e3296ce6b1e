//go:build unix

package peer

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestSecretFromAPipeIsBoundedInTime(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	timesOut := func(when string) {
		t.Helper()
		if _, err := readSecret(path, 50*time.Millisecond); err == nil || !strings.Contains(err.Error(), "within 50ms") {
			t.Errorf("%s: %v", when, err)
		}
	}
	timesOut("without a writer")

	stalled, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	timesOut("with a stalled writer")
	if err := stalled.Close(); err != nil {
		t.Fatal(err)
	}

	written := make(chan error, 1)
	go func() { written <- os.WriteFile(path, []byte(sharedSecret), 0o600) }()
	if secret, err := LoadSecret(path); err != nil || string(secret.value) != sharedSecret {
		t.Fatalf("with a writer: %v", err)
	}
	if err := <-written; err != nil {
		t.Fatal(err)
	}
}

func TestOnlyRootMayShareTheSecretWithAGroup(t *testing.T) {
	for _, tc := range []struct {
		mode            os.FileMode
		byRoot, exposed bool
	}{
		{0o440, true, false}, {0o640, true, false}, {0o660, true, true}, {0o444, true, true}, {0o440, false, true}, {0o400, false, false},
	} {
		if got := modeExposes(tc.mode, tc.byRoot); got != tc.exposed {
			t.Errorf("mode %o, provided by root %v: exposed is %v", tc.mode, tc.byRoot, got)
		}
	}
}
