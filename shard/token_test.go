package shard

import (
	"bytes"
	"encoding/base64"
	"errors"
	"testing"
)

func TestATokenOfALaterVersionIsRejected(t *testing.T) {
	body, _ := pageEnvelope.Open(List(7).Next(1, []byte("key")))
	if at, err := List(7).Parse(Envelope{Version: 2, Checksum: Checksum}.Seal(body)); !errors.Is(err, ErrPageToken) {
		t.Errorf("got %v, %v", at, err)
	}
}

func FuzzPageToken(f *testing.F) {
	f.Add(List(7).Token(Position{Shard: 1}), uint64(7))
	f.Add(List(7).Next(9, []byte{0, 1}), uint64(7))
	f.Fuzz(func(t *testing.T, s string, list uint64) {
		token, err := List(list).Parse(s)
		if err == nil && s != "" && List(list).Token(token) != s {
			t.Errorf("%q is a second spelling of %v", s, token)
		}
		// A body that is sealed like ours must not break the decoder either.
		body, _ := base64.RawURLEncoding.DecodeString(s)
		again, err := List(list).Parse(pageEnvelope.Seal(body))
		if err == nil && !bytes.Equal(again.Key, body[min(12, len(body)):]) {
			t.Errorf("the cursor of %x came back as %x", body, again.Key)
		}
	})
}
