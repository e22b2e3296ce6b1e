package relay

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"unicode"

	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

const (
	// secretPrefix marks a base64 key, as Standard Webhooks specifies.
	secretPrefix = "whsec_"
	// minSecretBytes is the length of the shortest accepted key.
	minSecretBytes = 16
	// maxSecretFileBytes is the size of the largest accepted secret file.
	maxSecretFileBytes = 64 << 10
)

// ReadSecretFile returns the key in a secret file of at most 64 KiB; ParseSecret describes the format. It logs a warning if the
// secret lacks the "whsec_" prefix, because Standard Webhooks libraries would derive a different key from the same text.
func ReadSecretFile(name string, logger *slog.Logger) ([]byte, error) {
	file, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, maxSecretFileBytes+1))
	if err != nil {
		return nil, err
	}
	if len(content) > maxSecretFileBytes {
		return nil, fmt.Errorf("%s: the file is larger than %d KiB; it must hold only the secret", name, maxSecretFileBytes>>10)
	}
	key, err := ParseSecret(content)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if !strings.HasPrefix(secretText(content), secretPrefix) {
		logger.Warn("the secret does not start with whsec_, so its text is used as the key; Standard Webhooks libraries decode "+
			"secrets as base64 and will reject the signatures. If the text is base64, put whsec_ in front of it", "file", name)
	}
	return key, nil
}

// ParseSecret returns the key in the content of a secret file: "whsec_" and base64, as Standard Webhooks specifies, or any other
// text, which is the key itself. A UTF-8 or UTF-16 byte order mark and surrounding white space are ignored. It fails if "whsec_"
// appears anywhere but at the start, or if the key is shorter than 16 bytes.
func ParseSecret(text []byte) ([]byte, error) {
	secret, prefixed := strings.CutPrefix(secretText(text), secretPrefix)
	key := []byte(secret)
	switch {
	case strings.Contains(secret, secretPrefix):
		return nil, errors.New("whsec_ is not at the start of the file; it must hold one secret, without quotes, comments or a variable name")
	case strings.Contains(strings.ReplaceAll(secret, "\x00", ""), secretPrefix):
		return nil, errors.New("whsec_ is written in UTF-16 that is damaged or has no byte order mark; save the file as UTF-8")
	case prefixed:
		var err error
		if key, err = base64.StdEncoding.DecodeString(secret); err != nil {
			return nil, errors.New("what follows whsec_ is not base64")
		}
	}
	if len(key) < minSecretBytes {
		return nil, fmt.Errorf("the key has %d bytes: want at least %d", len(key), minSecretBytes)
	}
	return key, nil
}

// secretText undoes what editors and shells add to a file: its encoding, a byte order mark and surrounding white space. A binary key
// stays as it is, even if it happens to start like UTF-16.
func secretText(content []byte) string {
	text, err := usertext.Decode(content)
	if err != nil || bytes.ContainsFunc(text, isUnprintable) {
		text = bytes.TrimPrefix(content, []byte("\uFEFF"))
	}
	return string(bytes.TrimSpace(text))
}

func isUnprintable(r rune) bool {
	return r == unicode.ReplacementChar || !unicode.IsPrint(r) && !unicode.IsSpace(r)
}
