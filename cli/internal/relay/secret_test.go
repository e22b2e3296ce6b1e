package relay

import (
	"encoding/binary"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

const (
	testKey    = "0123456789abcdef"
	testSecret = "whsec_MDEyMzQ1Njc4OWFiY2RlZg=="
)

func inUTF16(order binary.AppendByteOrder, text string) string {
	var out []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		out = order.AppendUint16(out, unit)
	}
	return string(out)
}

func TestSecretIsTheSameHoweverItWasSaved(t *testing.T) {
	for _, secret := range []string{testSecret, testKey} {
		for _, file := range []string{
			secret + "\r\n", " \t" + secret + " \n\n", "\uFEFF" + secret, "\uFEFF " + secret + "\r\n",
			inUTF16(binary.LittleEndian, "\uFEFF"+secret+"\r\n"), inUTF16(binary.BigEndian, "\uFEFF"+secret),
		} {
			if key, err := ParseSecret([]byte(file)); err != nil || string(key) != testKey {
				t.Errorf("%q: key %q, %v", file, key, err)
			}
		}
	}
}

func TestSecretWithAMisplacedPrefixIsRejected(t *testing.T) {
	for _, file := range []string{
		`"` + testSecret + `"`, "SECRET=" + testSecret, "# orders\n" + testSecret, testSecret + "\n" + testSecret,
		inUTF16(binary.LittleEndian, testSecret), inUTF16(binary.LittleEndian, "\uFEFF"+testSecret) + "\n",
	} {
		if _, err := ParseSecret([]byte(file)); err == nil || !strings.Contains(err.Error(), "whsec_") || strings.Contains(err.Error(), "MDEy") {
			t.Errorf("%q: %v", file, err)
		}
	}
}

func TestBinaryKeyThatStartsLikeAByteOrderMarkIsUnchanged(t *testing.T) {
	for _, random := range []string{
		"\xff\xfe\x01\x00\x93\xd8\x17\x44\xa1\x07\xc2\x5e\x80\x99\x31\xf0",
		"\xff\xfe\xfd\xff\x93\x58\x17\x54\xa1\x57\xc2\x5e\x80\x59\x31\x50", // printable, but with U+FFFD
	} {
		if key, err := ParseSecret([]byte(random)); err != nil || string(key) != random {
			t.Errorf("key %q, %v", key, err)
		}
	}
}

// readSecret reads a file with the given content, and also returns what was logged.
func readSecret(t *testing.T, content string) (key []byte, logged string, err error) {
	t.Helper()
	name := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	key, err = ReadSecretFile(name, slog.New(slog.NewTextHandler(&log, nil)))
	return key, log.String(), err
}

func TestSecretWithoutThePrefixWorksWithAWarning(t *testing.T) {
	for content, warns := range map[string]bool{testKey: true, testSecret: false, "\uFEFF" + testSecret: false} {
		key, logged, err := readSecret(t, content)
		if err != nil || string(key) != testKey || strings.Contains(logged, "level=WARN") != warns || strings.Contains(logged, testKey) {
			t.Errorf("%q: key %q, %v; log: %s", content, key, err, logged)
		}
	}
}

func TestSecretFileHasASizeLimit(t *testing.T) {
	largest := testSecret + strings.Repeat("\n", 64<<10-len(testSecret))
	if _, _, err := readSecret(t, largest); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	if _, _, err := readSecret(t, largest+"\n"); err == nil || !strings.Contains(err.Error(), "larger than 64 KiB") {
		t.Errorf("beyond the limit: %v", err)
	}
}
