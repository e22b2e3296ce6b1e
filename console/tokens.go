package console

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	tokensPerPage = 100
	// maxAccessPage is the largest page of tokens or bindings.
	maxAccessPage = 1000
	// tokenExpiryWarning is how long before its end a token is highlighted.
	tokenExpiryWarning = 7 * day
)

// tokenList is the data of the page "tokens".
type tokenList struct {
	Tokens   *v1.ListTokensResponse
	Bindings *v1.ListBindingsResponse
	// Mode explains the authentication mode, unless that is enforce.
	Mode string
}

// Comparison returns the words between a binding's claim and its value.
func (tokenList) Comparison(match v1.ClaimMatch) string {
	switch match {
	case v1.ClaimMatch_CLAIM_MATCH_WORD:
		return "with the word"
	case v1.ClaimMatch_CLAIM_MATCH_PREFIX:
		return "starting with"
	}
	return "with"
}

// ExpiresSoon uses the real time, because tokens do not follow a virtual clock.
func (tokenList) ExpiresSoon(t *v1.Token) bool {
	return t.ExpireTime != nil && time.Until(t.ExpireTime.AsTime()) < tokenExpiryWarning
}

// Grant describes a grant.
func (view) Grant(g *v1.Grant) string { return describeGrant(g) }

func describeGrant(g *v1.Grant) string {
	scope := func(noun string, names []string) string {
		switch {
		case len(names) == 0 || slices.Contains(names, access.All):
			return "all " + noun + "s"
		case len(names) > 1 || strings.HasSuffix(names[0], access.All):
			noun += "s"
		}
		return noun + " " + strings.Join(names, ", ")
	}
	role := formatEnum(g.Role)
	text := fmt.Sprintf("%s%s for %s in %s", strings.ToUpper(role[:1]), role[1:], scope("tenant", g.Tenants), scope("queue", g.Queues))
	if g.ReadPayloads {
		text += ", may read payloads"
	}
	return text
}

var unenforcedModes = map[v1.AuthMode]string{
	v1.AuthMode_AUTH_MODE_OFF:    "Authentication is off, so anyone who can reach this server may do anything, with or without a token.",
	v1.AuthMode_AUTH_MODE_REPORT: "Authentication only reports: calls without permission are recorded in the audit log, and then served.",
}

func tokensPage(r *request) (err error) {
	var list tokenList
	list.Tokens, err = call(r, r.api.Access.ListTokens, &v1.ListTokensRequest{PageSize: tokensPerPage, PageToken: r.value(pageTokenField)})
	if err != nil {
		return err
	}
	if list.Bindings, err = call(r, r.api.Access.ListBindings, &v1.ListBindingsRequest{PageSize: maxAccessPage}); err != nil {
		return err
	}
	who, err := call(r, r.api.Access.WhoAmI, &v1.WhoAmIRequest{})
	if err != nil {
		return err
	}
	list.Mode = unenforcedModes[who.Mode]
	return r.render("tokens", "Tokens", list)
}

func tokenCreatePage(r *request) error {
	if !r.can(access.Administer, access.All, access.All) {
		return connect.NewError(connect.CodePermissionDenied, "creating a token needs the admin role")
	}
	r.form = pairs("role", "viewer", "tenants", access.All, "queues", access.All, "lifetime", "90d")
	return r.render("token-create", "Create a token", (*problem)(nil))
}

// createToken shows the secret in its own response instead of redirecting, so that the secret is never in an address or a cookie. The
// form can create its token only once, because the name is then taken.
func createToken(r *request) error {
	req, err := readTokenForm(r)
	if err == nil {
		var res *v1.CreateTokenResponse
		if res, err = call(r, r.api.Access.CreateToken, req); err == nil {
			return r.render("token-created", "Token "+req.Name+" was created", res)
		}
	}
	p := problemOf(err)
	switch {
	case connect.CodeOf(err) == connect.CodeAlreadyExists:
		p.Message = fmt.Sprintf("There is already a token named %s, and its secret cannot be shown again.", req.Name)
		p.Hint = "Choose another name, or revoke that token first."
	case p.Status != http.StatusBadRequest:
		return err
	case p.Fields["name"] != "":
		p.Message = sentence("The name " + p.Fields["name"])
	}
	return r.renderStatus(p.Status, "token-create", "Create a token", p)
}

func readTokenForm(r *request) (*v1.CreateTokenRequest, error) {
	role, err := enumFilter[v1.Role](r.value("role"), "role")
	if err != nil {
		return nil, err
	}
	names := func(field string) []string { return strings.Fields(strings.ReplaceAll(r.value(field), ",", " ")) }
	grant := access.Grant{Role: access.Role(role), Tenants: names("tenants"), Queues: names("queues"), ReadPayloads: r.value("payloads") != ""}
	if err := grant.Validate(); err != nil { // the API's message would start with the path of a field
		return nil, badInput("%w", err)
	}
	req := &v1.CreateTokenRequest{
		Name: r.value("name"), NeverExpires: r.value("lifetime") == "never",
		Grants: []*v1.Grant{{Role: role, Tenants: grant.Tenants, Queues: grant.Queues, ReadPayloads: grant.ReadPayloads}},
	}
	if !req.NeverExpires {
		lifetime, err := userinput.ParseDuration(r.value("lifetime"))
		if err != nil {
			return nil, badInput("the lifetime: %w", err)
		}
		req.Ttl = durationpb.New(lifetime)
	}
	return req, nil
}

// findToken returns nil if there is no such token. The API can only list them, in the order of their names.
func findToken(r *request, name string) (*v1.Token, error) {
	for req := (&v1.ListTokensRequest{PageSize: maxAccessPage}); ; {
		res, err := call(r, r.api.Access.ListTokens, req)
		if err != nil {
			return nil, err
		}
		i, found := slices.BinarySearchFunc(res.Tokens, name, func(t *v1.Token, name string) int { return cmp.Compare(t.Name, name) })
		if found {
			return res.Tokens[i], nil
		}
		if req.PageToken = res.NextPageToken; req.PageToken == "" || i < len(res.Tokens) {
			return nil, nil
		}
	}
}

// revokeToken pins the token's creation time, so that submitting the confirmation again cannot revoke a new token of the same name.
func revokeToken(r *request) error {
	name, address := r.value("name"), r.link("tokens")
	token, err := findToken(r, name)
	if err != nil {
		return err
	}
	if token == nil {
		return r.done(address, "Token %s was already revoked.", name)
	}
	created := token.CreateTime.AsTime().Format(time.RFC3339Nano)
	if !r.isConfirmed() {
		c := confirmation{
			Title: "Revoke token " + name + "?", Button: "Revoke the token", IsDestructive: true, Fields: pairs("created", created),
			Text:  []string{"Everything that uses it loses access within a few seconds. This cannot be undone."},
			Facts: []fact{{"Created", r.formatTime(token.CreateTime.AsTime()) + " by " + token.CreatedBy}},
		}
		for _, g := range token.Grants {
			c.Facts = append(c.Facts, fact{"Allows", describeGrant(g)})
		}
		if r.principal.Name == "token:"+name {
			c.Text = append(c.Text, "You are signed in with this token, so your session ends too.")
		}
		return r.confirm(c)
	}
	if r.value("created") != created {
		return r.done(address, "That token was already revoked. A newer token named %s was left alone.", name)
	}
	if _, err := call(r, r.api.Access.RevokeToken, &v1.RevokeTokenRequest{Name: name}); err != nil && connect.CodeOf(err) != connect.CodeNotFound {
		return err
	}
	return r.done(address, "Token %s was revoked.", name)
}
