package access

import (
	"testing"

	"google.golang.org/protobuf/proto"
)

func FuzzGrantFlag(f *testing.F) {
	f.Add("role=viewer,tenant=a,tenant=b*,queue=*,read-payloads")
	f.Add("role=admin, role=worker,queue=")
	f.Fuzz(func(t *testing.T, text string) {
		if g, err := parseGrant(text); err == nil {
			if again, err := parseGrant(grantText(g)); err != nil || !proto.Equal(again, g) {
				t.Fatalf("%q is printed as %q, which is read as %v, %v", text, grantText(g), again, err)
			}
		}
	})
}
