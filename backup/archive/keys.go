package archive

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"

	"filippo.io/age"

	"github.com/carillon-scheduler/carillon/internal/text/usertext"
)

const (
	keyBytes        = 32
	maxKeyFileBytes = 16 << 10
	// scryptWorkFactor is low because the passphrase is a random 256-bit key, which needs no stretching.
	scryptWorkFactor = 10

	newKeyHint = "an existing backup needs its original key; only for a new one, use: openssl rand -hex 32"
)

// ErrPublicKey is the error for a line of a key file that cannot decrypt.
var ErrPublicKey = errors.New("is an age public key, but this file needs the secret key (AGE-SECRET-KEY-...)")

// Keys encrypts and decrypts backups. With the zero value, backups are not encrypted.
type Keys struct {
	encryption Encryption
	recipients []age.Recipient
	identities []age.Identity
}

// LoadKeyFile reads a file with one key per line: 64 hexadecimal digits, as for a data directory, or an age identity. Blank lines
// and comments that start with # are ignored. The first key encrypts, and all are tried for decryption. Errors never quote the file.
func LoadKeyFile(path string) (Keys, error) {
	content, err := usertext.ReadFile(path, maxKeyFileBytes)
	if err != nil {
		return Keys{}, err
	}
	var keys Keys
	for i, line := range strings.Split(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(content)), "\n") {
		line, _, _ = strings.Cut(line, "#")
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		key, err := parseKey(line)
		if err != nil {
			return Keys{}, fmt.Errorf("%s: line %d %w", path, i+1, err)
		}
		if keys.identities == nil {
			keys = key
		} else {
			keys.identities = append(keys.identities, key.identities...)
		}
	}
	if keys.identities == nil {
		return Keys{}, fmt.Errorf("%s holds no key (%s)", path, newKeyHint)
	}
	return keys, nil
}

func parseKey(line string) (Keys, error) {
	if key, err := hex.DecodeString(line); err == nil && len(key) == keyBytes {
		return passphraseKeys(hex.EncodeToString(key))
	}
	upper := strings.ToUpper(line)
	if identity, err := age.ParseX25519Identity(upper); err == nil {
		return Keys{ToRecipients, []age.Recipient{identity.Recipient()}, []age.Identity{identity}}, nil
	}
	if identity, err := age.ParseHybridIdentity(upper); err == nil {
		return Keys{ToRecipients, []age.Recipient{identity.Recipient()}, []age.Identity{identity}}, nil
	}
	switch {
	case strings.HasPrefix(upper, "AGE-SECRET-KEY-"):
		return Keys{}, errors.New("is not a valid age identity; check that it was copied completely")
	case strings.HasPrefix(upper, "AGE1"):
		return Keys{}, ErrPublicKey
	}
	return Keys{}, fmt.Errorf("is neither a key of %d hexadecimal digits nor an age identity (%s)", 2*keyBytes, newKeyHint)
}

func passphraseKeys(passphrase string) (Keys, error) {
	recipient, err := age.NewScryptRecipient(passphrase)
	if err != nil {
		return Keys{}, err
	}
	identity, err := age.NewScryptIdentity(passphrase)
	if err != nil {
		return Keys{}, err
	}
	recipient.SetWorkFactor(scryptWorkFactor)
	identity.SetMaxWorkFactor(scryptWorkFactor) // a damaged header could otherwise ask for gigabytes
	return Keys{ByKey, []age.Recipient{recipient}, []age.Identity{identity}}, nil
}

// ParseRecipients returns Keys that encrypt to one or more age public keys and cannot decrypt. Errors do not quote the values,
// which may be secret keys given by mistake.
func ParseRecipients(values []string) (Keys, error) {
	keys := Keys{encryption: ToRecipients}
	for i, value := range values {
		//lint:ignore SA1019 Existing configurations have X25519 recipients.
		recipients, err := age.ParseRecipients(strings.NewReader(strings.TrimSpace(value)))
		if err != nil {
			problem := "is not an age public key"
			if strings.Contains(strings.ToUpper(value), "AGE-SECRET-KEY-") {
				problem = "is a secret key, which must be kept private"
			}
			return Keys{}, fmt.Errorf("value %d %s; give the public key (age1...) that 'age-keygen -y FILE' prints", i+1, problem)
		}
		keys.recipients = append(keys.recipients, recipients...)
	}
	// Not all kinds of recipients can be combined.
	if _, err := age.Encrypt(io.Discard, keys.recipients...); err != nil {
		return Keys{}, err
	}
	return keys, nil
}

// kind returns the encryption of the backups that k writes.
func (k Keys) kind() Encryption {
	if k.recipients == nil {
		return Unencrypted
	}
	return k.encryption
}

// Encrypts reports whether what is written with k is encrypted.
func (k Keys) Encrypts() bool { return k.recipients != nil }

// NewKeyFile returns the content of a key file with a new age identity.
func NewKeyFile() ([]byte, error) {
	//lint:ignore SA1019 A hybrid key cannot be combined with the X25519 recipients that operators may add.
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return nil, err
	}
	return fmt.Appendf(nil, "# public key: %s\n%s\n", identity.Recipient(), identity), nil
}

// PublicKey returns the first age public key to which k encrypts, or "" if it has none.
func (k Keys) PublicKey() string {
	for _, recipient := range k.recipients {
		if public, ok := recipient.(fmt.Stringer); ok {
			return public.String()
		}
	}
	return ""
}
