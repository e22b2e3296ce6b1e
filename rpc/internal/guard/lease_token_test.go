package guard

import (
	"math"
	"testing"

	"github.com/carillon-scheduler/carillon/shard"
)

// What a token says survives it, at the edges of its numbers, too.
func TestLeaseTokensRoundTrip(t *testing.T) {
	for _, want := range []LeaseToken{
		{Fencing: 1}, {Shard: 1, Fencing: 1}, {Shard: 64, Fencing: 1 << 32}, {Shard: math.MaxUint32, Fencing: math.MaxUint64},
		{Shard: math.MaxUint32, Fencing: math.MaxUint64, isSigned: true, signature: [signatureBytes]byte{1, 15: 2}},
	} {
		if got, err := ParseLeaseToken(want.String()); err != nil || got != want {
			t.Errorf("%v came back as %v, %v", want, got, err)
		}
	}
}

// The encoding is a promise: tokens given out before an upgrade are completed after it.
func TestLeaseTokenIsPinned(t *testing.T) {
	if got, want := (LeaseToken{Shard: 3, Fencing: 12345}).String(), "AQO5YM9craI"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestDamagedTokensAreRefused(t *testing.T) {
	lease, page := LeaseToken{Shard: 3, Fencing: 12345}.String(), shard.List(7).Next(3, []byte("cursor"))
	for i := range lease {
		damaged := []byte(lease)
		damaged[i] ^= 1
		if got, err := ParseLeaseToken(string(damaged)); err == nil {
			t.Errorf("lease token %s was read as %v", damaged, got)
		}
	}
	for i := range page {
		damaged := []byte(page)
		damaged[i] ^= 1
		if got, err := shard.List(7).Parse(string(damaged)); err == nil {
			t.Errorf("page token %s was read as %v", damaged, got)
		}
	}
	for _, token := range []string{"", "A", lease + "A", lease[:len(lease)-1], page, "=" + lease, "\x00", string(make([]byte, 5000))} {
		if got, err := ParseLeaseToken(token); err == nil {
			t.Errorf("%q was read as %v", token, got)
		}
	}
	if _, err := shard.List(8).Parse(page); err == nil {
		t.Error("a page token of another list was accepted")
	}
}

func FuzzLeaseToken(f *testing.F) {
	f.Add(LeaseToken{Shard: 1, Fencing: 1}.String())
	f.Add("AQO5YA")
	f.Add(LeaseToken{Shard: 1<<32 - 1, Fencing: 1<<64 - 1, isSigned: true}.String())
	f.Fuzz(func(t *testing.T, s string) {
		if token, err := ParseLeaseToken(s); err == nil && token.String() != s {
			t.Errorf("%q is a second spelling of %v", s, token)
		}
	})
}
