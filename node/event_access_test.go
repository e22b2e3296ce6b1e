package node

import (
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAccessToAConsumerFollowsGrantsAndNotNames(t *testing.T) {
	admin := runSecuredEventNode(t)
	bodies := map[string]string{"filtered": `{"name":"filtered","filter":{"tenant":"acme"}}`, "unfiltered": `{"name":"unfiltered"}`}
	creator := admin.as("etl", "ROLE_VIEWER", "acme", "mail*")
	for _, body := range bodies {
		creator.consumer("POST /v1/event-consumers", body)
	}
	admin.ok("DELETE /v1/tokens/etl", "", nil)
	admin.createLater("acme", "mail", "a")
	cursor := admin.read("").Cursor

	for _, stranger := range []eventAPI{admin.as("etl", "ROLE_OPERATOR", "other", "*"), admin.as("narrower", "ROLE_VIEWER", "acme", "mail")} {
		var list carillonv1.ListEventConsumersResponse
		if stranger.ok("GET /v1/event-consumers", "", &list); len(list.Consumers) > 0 {
			t.Errorf("a stranger sees %v", list.Consumers)
		}
		stranger.fails("POST /v1/event-consumers", bodies["unfiltered"], "already_exists", "another identity")
		for name := range bodies {
			path := " /v1/event-consumers/" + name
			stranger.fails("GET"+path, "", "permission_denied", name)
			stranger.fails("POST"+path+"/commit", commitBody(cursor, 1), "permission_denied", name)
			stranger.fails("POST"+path+"/reset", "{}", "permission_denied", name)
			stranger.fails("DELETE"+path, "", "permission_denied", name)
		}
	}

	wider := admin.as("wider", "ROLE_VIEWER", "*", "mail*")
	for name := range bodies {
		wider.fails("DELETE /v1/event-consumers/"+name, "", "permission_denied", name)
	}
	if shown := wider.consumer("POST /v1/event-consumers", `{"name":"w","filter":{"tenant":"acme"}}`).RequiredGrants; shown[0].Tenants[0] != "acme" {
		t.Errorf("the consumer reveals grants beyond its filter: %v", shown)
	}

	rotated := admin.as("etl-2", "ROLE_VIEWER", "acme", "mail*")
	for name, body := range bodies {
		path := " /v1/event-consumers/" + name
		rotated.consumer("POST"+path+"/commit", commitBody(cursor, rotated.consumer("POST /v1/event-consumers", body).Version))
		admin.consumer("POST"+path+"/reset", "{}") // which must not lock the token out
		rotated.ok("DELETE"+path, "", nil)
	}

	admin.consumer("POST /v1/event-consumers", `{"name":"archive","filter":{"tenant":"acme","queue":"mail"}}`)
	rotated.consumer("GET /v1/event-consumers/archive", "")
	rotated.fails("DELETE /v1/event-consumers/archive", "", "permission_denied", "archive")
	admin.as("ops", "ROLE_OPERATOR", "acme", "*").ok("DELETE /v1/event-consumers/archive", "", nil)
}
