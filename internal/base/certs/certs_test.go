package certs

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

func TestReadFileAcceptsWhatEditorsWriteAndNamesDamage(t *testing.T) {
	authority, err := NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	one := string(authority.Cert)
	two := one + one
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(two)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "file.pem")
	for name, test := range map[string]struct{ content, wantErr string }{
		"byte order marks": {content: "\ufeff" + one + "\ufeff" + one},
		"UTF-16":           {content: utf16},
		"CRLF and indent":  {content: strings.ReplaceAll(two, "\n", "\r\n  ")},
		"comments":         {content: "subject=CA\n" + strings.TrimSpace(two)},
		"largest":          {content: two + strings.Repeat(" ", MaxFileBytes-len(two))},
		"too large":        {two + strings.Repeat(" ", MaxFileBytes-len(two)+1), "more than 1048576 bytes"},
		"empty":            {"", "not in PEM format"},
		"truncated":        {two[:len(two)-40], "incomplete"},
		"damaged first":    {one[:100] + "\n" + one, "incomplete"},
		"passphrase":       {strings.ReplaceAll(one, "CERTIFICATE", "ENCRYPTED PRIVATE KEY"), "passphrase"},
	} {
		if err := os.WriteFile(path, []byte(test.content), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := ReadFile(path)
		if test.wantErr == "" && string(got) != two || test.wantErr != "" && (err == nil || !strings.Contains(err.Error(), test.wantErr)) {
			t.Errorf("%s: got %d bytes, error %v", name, len(got), err)
		}
	}
	if _, err := ReadFile(t.TempDir()); err == nil || !strings.Contains(err.Error(), "not a regular file") {
		t.Errorf("a directory: %v", err)
	}
}

func FuzzCanonicalPEM(f *testing.F) {
	f.Add([]byte("\ufeff-----BEGIN CERTIFICATE-----\r\n aGVsbG8=\r\n-----END CERTIFICATE-----"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		if text, err := canonicalPEM(raw); err == nil && !bytes.HasPrefix(text, []byte("-----BEGIN ")) {
			t.Errorf("accepted %q as %q", raw, text)
		}
	})
}
