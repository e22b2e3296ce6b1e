package archive

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
)

var hexKey, otherHexKey = strings.Repeat("0123456789abcdef", 4), strings.Repeat("f0", 32)

func saveFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

func loadKeys(t *testing.T, content string) Keys {
	t.Helper()
	keys, err := LoadKeyFile(saveFile(t, content))
	must(t, err)
	return keys
}

func newIdentity(t *testing.T) *age.X25519Identity {
	t.Helper()
	//lint:ignore SA1019 This is the kind of key that cluster init writes.
	identity, err := age.GenerateX25519Identity()
	must(t, err)
	return identity
}

func TestAMissingOrWrongKeyIsNotMistakenForDamage(t *testing.T) {
	for _, key := range []string{hexKey, newIdentity(t).String()} {
		dir := writeSample(t, loadKeys(t, key))
		_, err := readAll(t.Context(), dir, Keys{})
		wantError(t, err, ErrKeyRequired, "--encryption-key-file")
		for _, wrong := range []string{otherHexKey, newIdentity(t).String()} {
			_, err = readAll(t.Context(), dir, loadKeys(t, wrong))
			wantError(t, err, ErrWrongKey, "it needs")
		}
	}
}

func TestEachRecipientCanDecrypt(t *testing.T) {
	first, second := newIdentity(t), newIdentity(t)
	keys, err := ParseRecipients([]string{first.Recipient().String(), " " + second.Recipient().String() + "\n"})
	must(t, err)
	dir := writeSample(t, keys)
	wantSample(t, dir, loadKeys(t, first.String()))
	wantSample(t, dir, loadKeys(t, "# public key: "+second.Recipient().String()+"\n"+second.String()+"\n"))
	if _, err := ParseRecipients([]string{first.String()}); err == nil || strings.Contains(err.Error(), first.String()) ||
		!strings.Contains(err.Error(), "is a secret key") {
		t.Errorf("a secret key as a recipient gives %v", err)
	}
}

func TestKeyFilesAreReadAsPeopleSaveThem(t *testing.T) {
	dir := writeSample(t, loadKeys(t, hexKey))
	for _, content := range []string{
		"\uFEFF" + hexKey + "\r\n", strings.ToUpper(hexKey), "\n  " + hexKey + "\t# since March\n\n",
		"\xff\xfe" + strings.Join(strings.Split(hexKey, ""), "\x00") + "\x00",
		otherHexKey + "\n" + newIdentity(t).String() + "\n" + hexKey, // after two rotations
	} {
		wantSample(t, dir, loadKeys(t, content))
	}
}

func TestBadKeyFilesAreRefusedWithoutBeingQuoted(t *testing.T) {
	identity := newIdentity(t)
	for content, want := range map[string]string{
		"# nothing here\n":                     "holds no key",
		"\n" + hexKey[1:]:                      "line 2 is neither",
		"correct horse battery staple":         "openssl rand -hex 32",
		identity.String()[:60]:                 "copied completely",
		identity.Recipient().String():          "needs the secret key",
		strings.Repeat("#", maxKeyFileBytes+1): "larger than 16 KiB",
	} {
		_, err := LoadKeyFile(saveFile(t, content))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), strings.TrimSpace(content)) {
			t.Errorf("%.30q: %v, want %q", content, err, want)
		}
	}
}
