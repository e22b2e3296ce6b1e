package guard

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/shard"
)

// SignLease signs a token for an execution.
func (c *Caller) SignLease(t LeaseToken, executionID string) LeaseToken {
	if c.leaseMAC == nil {
		key := c.guard.authenticator.SigningKey()
		c.leaseMAC, c.hasSigningKey = hmac.New(sha256.New, key), key != nil
	}
	message := binary.BigEndian.AppendUint64(append(c.macInput[:0], "lease"...), t.Fencing)
	message = append(message, executionID...)
	c.leaseMAC.Reset()
	c.leaseMAC.Write(message)
	c.macInput = c.leaseMAC.Sum(message[:0])
	t.isSigned, t.signature = true, [signatureBytes]byte(c.macInput)
	return t
}

// AcceptsLease reports whether a well-formed token may be used for an execution. Only enforce requires the signature, so that
// the unsigned leases of version 0.1.0 stay valid. A node without the key accepts no signature, because anyone could compute it.
func (c *Caller) AcceptsLease(t LeaseToken, executionID string) bool {
	if c.Mode != access.Off {
		want := c.SignLease(t, executionID)
		isGenuine := t.isSigned && c.hasSigningKey && hmac.Equal(t.signature[:], want.signature[:])
		if !isGenuine && c.deny(rpcerror.Wrap(connect.CodePermissionDenied, errToken)) != nil {
			return false
		}
	}
	c.hasValidLease = true
	return true
}

// A page token holds the key of the last row that was scanned, which may lie outside the caller's grants. Callers that cannot read
// everything therefore get their page tokens encrypted, and marked with SealedPrefix.
const SealedPrefix = "~"

func (c *Caller) needsSealedPages() bool { return !c.MayRead(access.All, access.All) }

func (c *Caller) pageCipher() (cipher.AEAD, error) {
	key := c.guard.authenticator.SigningKey()
	if key == nil {
		return nil, &shard.Unavailable{Reason: "the cluster's signing key has not been loaded yet", RetryAfter: securityRetryAfter}
	}
	key, err := hkdf.Expand(sha256.New, key, "page tokens", 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

func (c *Caller) sealPageToken(res proto.Message) error {
	paged, ok := res.(interface{ GetNextPageToken() string })
	if !ok || paged.GetNextPageToken() == "" || !c.needsSealedPages() {
		return nil
	}
	aead, err := c.pageCipher()
	if err != nil {
		return err
	}
	sealed := aead.Seal(nil, nil, []byte(paged.GetNextPageToken()), nil)
	setString(res, "next_page_token", SealedPrefix+base64.RawURLEncoding.EncodeToString(sealed))
	return nil
}

func (c *Caller) openPageToken(req proto.Message) error {
	paged, ok := req.(interface{ GetPageToken() string })
	if !ok || paged.GetPageToken() == "" {
		return nil
	}
	text, isSealed := strings.CutPrefix(paged.GetPageToken(), SealedPrefix)
	if !isSealed && !c.needsSealedPages() {
		return nil
	}
	aead, err := c.pageCipher()
	if err != nil && c.needsSealedPages() {
		return err
	}
	var token []byte
	if err == nil {
		sealed, decodeErr := base64.RawURLEncoding.DecodeString(text)
		token, err = aead.Open(nil, nil, sealed, nil)
		err = errors.Join(decodeErr, err)
	}
	if err != nil {
		return apierror.InvalidField("page_token", "is malformed or was not issued to a caller with these grants")
	}
	setString(req, "page_token", string(token))
	return nil
}

func setString(m proto.Message, field protoreflect.Name, value string) {
	r := m.ProtoReflect()
	r.Set(r.Descriptor().Fields().ByName(field), protoreflect.ValueOfString(value))
}
