package rpc

import (
	"math"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/shard"
)

// What a token says survives it, at the edges of its numbers, too.
func TestLeaseTokensRoundTrip(t *testing.T) {
	for _, want := range []leaseToken{
		{fencing: 1}, {shard: 1, fencing: 1}, {shard: 64, fencing: 1 << 32}, {shard: math.MaxUint32, fencing: math.MaxUint64},
		{shard: math.MaxUint32, fencing: math.MaxUint64, isSigned: true, signature: [signatureBytes]byte{1, 15: 2}},
	} {
		if got, err := parseLeaseToken(want.String()); err != nil || got != want {
			t.Errorf("%v came back as %v, %v", want, got, err)
		}
	}
}

// The encoding is a promise: tokens given out before an upgrade are completed after it.
func TestLeaseTokenIsPinned(t *testing.T) {
	if got, want := (leaseToken{shard: 3, fencing: 12345}).String(), "AQO5YM9craI"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestDamagedTokensAreRefused(t *testing.T) {
	lease, page := leaseToken{shard: 3, fencing: 12345}.String(), shard.List(7).Next(3, []byte("cursor"))
	for i := range lease {
		damaged := []byte(lease)
		damaged[i] ^= 1
		if got, err := parseLeaseToken(string(damaged)); err == nil {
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
		if got, err := parseLeaseToken(token); err == nil {
			t.Errorf("%q was read as %v", token, got)
		}
	}
	if _, err := shard.List(8).Parse(page); err == nil {
		t.Error("a page token of another list was accepted")
	}
}

func FuzzLeaseToken(f *testing.F) {
	f.Add(leaseToken{shard: 1, fencing: 1}.String())
	f.Add("AQO5YA")
	f.Add(leaseToken{shard: 1<<32 - 1, fencing: 1<<64 - 1, isSigned: true}.String())
	f.Fuzz(func(t *testing.T, s string) {
		if token, err := parseLeaseToken(s); err == nil && token.String() != s {
			t.Errorf("%q is a second spelling of %v", s, token)
		}
	})
}
