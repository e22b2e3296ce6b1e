package identity

import (
	"bytes"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/api/access"
)

func TestOnlyChangedAccessRecordsAreDecodedAgain(t *testing.T) {
	hash := func(b byte) access.Hash { return access.Hash(bytes.Repeat([]byte{b}, len(access.Hash{}))) }
	token := func(b byte) []byte {
		h := hash(b)
		return encode(tokenRecord{SHA256: h[:]})
	}
	before, err := newSnapshot(control.AccessRecords{Values: values{
		"token/kept": token(1), "token/replaced": token(2), "token/revoked": token(3), "token/damaged": token(4),
	}})
	if err != nil {
		t.Fatal(err)
	}
	after, err := before.next(control.AccessRecords{Values: values{
		"token/kept": token(1), "token/replaced": token(5), "token/damaged": []byte("{"),
	}})
	if err == nil {
		t.Error("the damaged record was not reported")
	}
	if after.byHash[hash(1)] != before.byHash[hash(1)] {
		t.Error("an unchanged token was decoded again")
	}
	if len(after.byHash) != 2 || len(after.tokens) != 2 || after.byHash[hash(5)] == nil {
		t.Errorf("the tokens are %v, want the kept one and the replacement", after.tokens)
	}
}
