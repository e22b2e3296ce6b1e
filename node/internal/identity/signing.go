package identity

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
)

const signingKeyBytes = 32

// signingKeyRecord is the stored key for lease tokens and page tokens. One of its fields is set.
type signingKeyRecord struct {
	Clear []byte `json:"clear,omitempty"`
	// Wrapped has the key encrypted with AES-GCM under each wrapping key.
	Wrapped [][]byte `json:"wrapped,omitempty"`
}

func newSigningKey() []byte {
	key := make([]byte, signingKeyBytes)
	_, _ = rand.Read(key) // it never fails
	return key
}

func wrapper(wrappingKey []byte) cipher.AEAD {
	block, err := aes.NewCipher(wrappingKey)
	if err != nil {
		panic(fmt.Sprintf("identity: wrapping key: %v", err)) // derived keys have 32 bytes
	}
	aead, _ := cipher.NewGCMWithRandomNonce(block) // it accepts every AES cipher
	return aead
}

// unwrap returns the signing key, or nil if it is not wrapped under wrappingKey.
func (r signingKeyRecord) unwrap(wrappingKey []byte) []byte {
	for _, wrapped := range r.Wrapped {
		if key, err := wrapper(wrappingKey).Open(nil, nil, wrapped, []byte(signingKeyKey)); err == nil {
			return key
		}
	}
	return nil
}

func signingKeyRecordOf(v *snapshot) (r signingKeyRecord) {
	_ = json.Unmarshal(v.records.Values[signingKeyKey], &r) // a missing or damaged record holds no key
	return r
}

func (s *Store) sealSigningKey(key []byte) []byte {
	if len(s.cfg.WrappingKeys) == 0 {
		return encode(signingKeyRecord{Clear: key})
	}
	var r signingKeyRecord
	for _, wrappingKey := range s.cfg.WrappingKeys {
		r.Wrapped = append(r.Wrapped, wrapper(wrappingKey).Seal(nil, nil, key, []byte(signingKeyKey)))
	}
	return encode(r)
}

// openSigningKey returns the signing key, or nil if there is none that this node can decrypt.
func (s *Store) openSigningKey(v *snapshot) []byte {
	r := signingKeyRecordOf(v)
	if len(r.Clear) == signingKeyBytes {
		return r.Clear
	}
	for _, wrappingKey := range slices.Concat(s.cfg.WrappingKeys, s.cfg.FormerKeys) {
		if key := r.unwrap(wrappingKey); key != nil {
			return key
		}
	}
	return nil
}

// planSigningKey returns the change that leaves a signing key wrapped under exactly this node's keys. During a rotation of the
// cluster secret, the first round of restarts thereby adds the new secret, and the last one drops the old secret.
func (s *Store) planSigningKey(v *snapshot) values {
	key, r := s.openSigningKey(v), signingKeyRecordOf(v)
	isMissing := func(wrappingKey []byte) bool { return r.unwrap(wrappingKey) == nil }
	if key != nil && len(r.Wrapped) == len(s.cfg.WrappingKeys) && !slices.ContainsFunc(s.cfg.WrappingKeys, isMissing) {
		return nil
	}
	if key == nil {
		if v.has(signingKeyKey) {
			s.cfg.Logger.Warn("the key that signs lease tokens was stored under another cluster secret or data key, and is replaced; " +
				"executions that are leased now will be delivered again")
		}
		key = newSigningKey()
	}
	return values{signingKeyKey: s.sealSigningKey(key)}
}
