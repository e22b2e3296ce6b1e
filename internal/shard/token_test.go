package shard

import (
	"bytes"
	"encoding/base64"
	"errors"
	"slices"
	"testing"
)

func TestAListResumesOnlyInAShardThatItHas(t *testing.T) {
	list := ListOf("jobs", "acme")
	token := list.Next(3, []byte("key"))
	if rest, key, err := list.Resume(token, []uint32{1, 3, 4}); err != nil || !slices.Equal(rest, []uint32{3, 4}) || string(key) != "key" {
		t.Errorf("got %v, %q, %v", rest, key, err)
	}
	if _, _, err := list.Resume(token, []uint32{1, 4, 5, 6}); !errors.Is(err, ErrPageToken) {
		t.Errorf("a token for a retired shard gives %v", err)
	}
}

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
