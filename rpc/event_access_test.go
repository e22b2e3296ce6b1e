package rpc

import (
	"testing"

	"github.com/carillon-scheduler/carillon/internal/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAConsumerWithoutStoredGrantsTakesThemFromItsNextCommit(t *testing.T) {
	viewer := func(name, tenant string) *access.Principal {
		return &access.Principal{Name: name, Grants: []access.Grant{grant(access.Viewer, tenant, "*")}}
	}
	creator, rotated, stranger := viewer("token:etl", "acme"), viewer("token:etl-2", "acme"), viewer("token:etl", "other")
	filtered := &carillonv1.EventConsumer{Owner: creator.Name, Filter: &carillonv1.EventFilter{Tenant: "acme"}}
	unfiltered := &carillonv1.EventConsumer{Owner: creator.Name}
	for _, committer := range []*access.Principal{nil, unrestricted, viewer("token:other", "other"), creator} {
		adoptConsumer(committer, unfiltered)
	}
	for _, c := range []*carillonv1.EventConsumer{filtered, unfiltered} {
		for p, want := range map[*access.Principal]bool{creator: true, rotated: true, stranger: false} {
			if mayChangeConsumer(p, c) != want || maySeeConsumer(p, c) != want {
				t.Errorf("access of %v to %v: want %t", p, c, want)
			}
		}
	}
	if filtered.Owner = adminTokenIdentity; mayChangeConsumer(creator, filtered) {
		t.Error("a viewer may change the admin's consumer")
	}
}
