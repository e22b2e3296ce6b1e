package datadir

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
)

// ErrEncryptionKey is wrapped by the errors that refuse a directory because the key is wrong, missing or unexpected.
var ErrEncryptionKey = errors.New("the encryption key does not match the data directory")

// wrappedKey is the content of the DATAKEY file: the random key of the store's files, encrypted with a key from the key file.
type wrappedKey struct {
	// KeyID identifies the key that wraps the data key.
	KeyID string `json:"key_id"`
	// Sealed is the data key in AES-256-GCM, after its random nonce.
	Sealed []byte `json:"sealed"`
	// Converting is set while existing files are being encrypted.
	Converting bool `json:"converting,omitempty"`
}

func newDataKey() secretKey {
	key := secretKey{new([keyBytes]byte)}
	_, _ = rand.Read(key.bytes[:]) // it never fails
	return key
}

func wrappingCipher(key secretKey) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key.derive("carillon data key"))
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// wrapKey returns the content of a DATAKEY file.
func wrapKey(dataKey, with secretKey, converting bool) ([]byte, error) {
	aead, err := wrappingCipher(with)
	if err != nil {
		return nil, err
	}
	line, err := json.Marshal(wrappedKey{KeyID: with.id(), Sealed: aead.Seal(nil, nil, dataKey.bytes[:], nil), Converting: converting})
	return withChecksum(line), err
}

// unwrap returns the data key, if the file has the key that wraps it.
func (w wrappedKey) unwrap(file KeyFile) (secretKey, error) {
	ids := file.IDs()
	i := slices.Index(ids, w.KeyID)
	switch {
	case len(ids) == 0:
		return secretKey{}, fmt.Errorf("%w: it is encrypted with key %s; pass that key with --encryption-key-file", ErrEncryptionKey, w.KeyID)
	case i < 0:
		return secretKey{}, fmt.Errorf("%w: it is encrypted with key %s, but %s holds the wrong key (%s); pass the right file, or, to "+
			"rotate, put the new key on the first line and the old key on the second",
			ErrEncryptionKey, w.KeyID, file.path, strings.Join(ids, ", "))
	}
	aead, err := wrappingCipher(file.keys[i])
	if err != nil {
		return secretKey{}, err
	}
	key, err := aead.Open(nil, nil, w.Sealed, nil)
	if err != nil || len(key) != keyBytes {
		return secretKey{}, dataKeyLost(errors.New("it cannot be decrypted"))
	}
	return secretKey{(*[keyBytes]byte)(key)}, nil
}

func (d *Dir) readWrappedKey() (w wrappedKey, err error) {
	content, err := os.ReadFile(d.file(dataKeyFile))
	if errors.Is(err, os.ErrNotExist) {
		return w, dataKeyLost(errors.New("it is missing"))
	} else if err != nil {
		return w, err
	}
	line, _, _ := bytes.Cut(content, []byte("\n"))
	if !bytes.Equal(content, withChecksum(line)) || json.Unmarshal(line, &w) != nil {
		return w, dataKeyLost(errors.New("it is damaged"))
	}
	return w, nil
}

func dataKeyLost(cause error) error {
	return Damaged(fmt.Errorf("file %s: %w, and the store cannot be decrypted without it; restore that file", dataKeyFile, cause))
}
