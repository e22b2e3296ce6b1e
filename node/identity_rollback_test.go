package node

import (
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

type keyedAuthenticator struct {
	access.Authenticator
	mode access.Mode
}

func (a keyedAuthenticator) Mode() access.Mode { return a.mode }
func (keyedAuthenticator) SigningKey() []byte  { return []byte("key") }

func TestLeaseTokensAreNotSignedWhileARollbackIsPossible(t *testing.T) {
	for _, c := range []struct {
		mode           access.Mode
		raised, signed bool
	}{{access.Off, false, false}, {access.Off, true, true}, {access.Report, false, true}} {
		a := rollbackSafe{Authenticator: keyedAuthenticator{mode: c.mode}, raised: func() bool { return c.raised }}
		if signed := a.SigningKey() != nil; signed != c.signed {
			t.Errorf("%+v: signed is %t", c, signed)
		}
	}
}
