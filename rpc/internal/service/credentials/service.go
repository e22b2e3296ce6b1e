// Package credentials implements AccessService and AuditService. It uses the real clock, because a virtual one must not extend or end a
// credential.
package credentials

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/settings"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	defaultTokenTTL = 90 * 24 * time.Hour
	minTokenTTL     = time.Second
	maxTokenTTL     = 3650 * 24 * time.Hour
)

// Service has a method for each call. It is safe for concurrent use.
type Service struct{ Store backend.AccessStore }

// identityOfCaller returns the name of the call's principal, or access.Anonymous.
func identityOfCaller(ctx context.Context) string {
	if principal := guard.CallerOf(ctx).Principal; principal != nil {
		return principal.Name
	}
	return access.Anonymous
}

func WhoAmI(ctx context.Context, _ *carillonv1.WhoAmIRequest) (*carillonv1.WhoAmIResponse, error) {
	c := guard.CallerOf(ctx)
	res := &carillonv1.WhoAmIResponse{Identity: identityOfCaller(ctx), Mode: carillonv1.AuthMode(max(c.Mode, access.Off))}
	if c.Principal != nil {
		res.Grants = convert.GrantMessages(c.Principal.Grants)
		if hints := c.Principal.Hints; len(hints) > 0 {
			call.WarnOfState(ctx, "binding_not_applied", "%s", strings.Join(hints, "; "))
		}
	}
	return res, nil
}

func (s *Service) SetAuthMode(ctx context.Context, req *carillonv1.SetAuthModeRequest) (*carillonv1.SetAuthModeResponse, error) {
	const lockout = "only an admin can enforce authentication, so that it cannot lock everyone out; call with the admin token or an admin's credentials"
	mode, principal := access.Mode(req.Mode), guard.CallerOf(ctx).Principal
	switch {
	case mode < access.Off || mode > access.Enforce:
		return nil, apierror.InvalidField("mode", "must be off, report or enforce")
	case mode == access.Enforce && principal == nil:
		return nil, connect.NewError(connect.CodeUnauthenticated, lockout)
	case mode == access.Enforce && !principal.Allows(access.Administer, access.All, access.All):
		return nil, connect.NewError(connect.CodePermissionDenied, lockout)
	}
	if err := s.Store.SetMode(ctx, mode); err != nil {
		return nil, err
	}
	return &carillonv1.SetAuthModeResponse{Mode: req.Mode}, nil
}

func (s *Service) CreateToken(ctx context.Context, req *carillonv1.CreateTokenRequest) (*carillonv1.CreateTokenResponse, error) {
	var v validate.Violations
	checkRecordName(&v, "name", req.Name)
	now := time.Now().UTC().Truncate(time.Millisecond)
	token := access.Token{Name: req.Name, Grants: parseGrants(&v, "grants", req.Grants), Created: now, CreatedBy: identityOfCaller(ctx)}
	switch {
	case !req.NeverExpires:
		token.Expires = now.Add(time.Duration(v.Duration("ttl", req.Ttl, defaultTokenTTL, minTokenTTL, maxTokenTTL)) * time.Millisecond)
	case req.Ttl != nil:
		v.Add("ttl", "cannot be combined with never_expires")
	}
	secret := req.Secret
	if secret == "" {
		var random [32]byte
		_, _ = rand.Read(random[:]) // it never fails
		secret = access.FormatSecret(random)
	} else if !access.IsSecret(secret) {
		v.Add("secret", "must be %s followed by 32 random bytes in unpadded base64url; omit it to have one generated", access.SecretPrefix)
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	token.Hash = access.HashOf(secret)
	stored, err := s.Store.CreateToken(ctx, token)
	if err != nil {
		return nil, err
	}
	return &carillonv1.CreateTokenResponse{Token: tokenMessage(stored), Secret: secret}, nil
}

func (s *Service) ListTokens(ctx context.Context, req *carillonv1.ListTokensRequest) (*carillonv1.ListTokensResponse, error) {
	all, err := s.Store.Tokens(ctx)
	if err != nil {
		return nil, err
	}
	page, next, err := settings.Page("tokens", all, func(t access.Token) string { return t.Name }, req.PageSize, req.PageToken)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListTokensResponse{NextPageToken: next}
	for _, t := range page {
		res.Tokens = append(res.Tokens, tokenMessage(t))
	}
	return res, nil
}

func (s *Service) RevokeToken(ctx context.Context, req *carillonv1.RevokeTokenRequest) (*carillonv1.RevokeTokenResponse, error) {
	var v validate.Violations
	if checkRecordName(&v, "name", req.Name); len(v.List) > 0 {
		return nil, v.Err()
	}
	if err := s.Store.RevokeToken(ctx, req.Name); err != nil {
		return nil, err
	}
	return &carillonv1.RevokeTokenResponse{}, nil
}

func (s *Service) PutBinding(ctx context.Context, req *carillonv1.PutBindingRequest) (*carillonv1.PutBindingResponse, error) {
	var v validate.Violations
	checkRecordName(&v, "name", req.Name)
	binding := parseBinding(&v, req.Name, req.Binding)
	warnOfMatch(&v, binding)
	if err := v.Finish(ctx); err != nil {
		return nil, err
	}
	if issuers, ok := s.Store.(issuerSet); ok && binding.Claim != "" && !issuers.HasIssuer(binding.Issuer) {
		setting := "--oidc-issuer"
		if binding.Issuer != "" {
			setting = "--oidc-extra-issuer with name=" + binding.Issuer
		}
		call.WarnOfState(ctx, "binding_issuer_unknown", "the binding matches nobody on this node, which has no %s", setting)
	}
	binding.Updated, binding.UpdatedBy = time.Now().UTC().Truncate(time.Millisecond), identityOfCaller(ctx)
	if err := s.Store.PutBinding(ctx, binding); err != nil {
		return nil, err
	}
	return &carillonv1.PutBindingResponse{Binding: bindingMessage(binding)}, nil
}

func (s *Service) ListBindings(ctx context.Context, req *carillonv1.ListBindingsRequest) (*carillonv1.ListBindingsResponse, error) {
	all, err := s.Store.Bindings(ctx)
	if err != nil {
		return nil, err
	}
	page, next, err := settings.Page("bindings", all, func(b access.Binding) string { return b.Name }, req.PageSize, req.PageToken)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListBindingsResponse{NextPageToken: next}
	for _, b := range page {
		res.Bindings = append(res.Bindings, bindingMessage(b))
	}
	return res, nil
}

func (s *Service) DeleteBinding(ctx context.Context, req *carillonv1.DeleteBindingRequest) (*carillonv1.DeleteBindingResponse, error) {
	var v validate.Violations
	if checkRecordName(&v, "name", req.Name); len(v.List) > 0 {
		return nil, v.Err()
	}
	if err := s.Store.DeleteBinding(ctx, req.Name); err != nil {
		return nil, err
	}
	return &carillonv1.DeleteBindingResponse{}, nil
}

// checkRecordName checks the name of a token or binding. A secret that is given by mistake must not be stored or quoted as a name.
func checkRecordName(v *validate.Violations, field, name string) {
	if access.IsSecret(name) {
		v.Add(field, "is a token's secret; give a name instead")
		return
	}
	v.Name(field, name)
}

// checkSubject checks text that is compared with a part of a credential.
func checkSubject(v *validate.Violations, field, s string) {
	switch {
	case len(s) > access.MaxSubjectBytes:
		v.Add(field, "has %d bytes; at most %d are allowed", len(s), access.MaxSubjectBytes)
	case strings.ContainsFunc(s, unicode.IsControl) || strings.TrimSpace(s) != s:
		v.Add(field, "has control characters, or starts or ends with white space; remove them")
	}
}

// parseGrants validates and translates the grants of a token or binding. Where a role allows only "*", an omitted list means that.
func parseGrants(v *validate.Violations, field string, messages []*carillonv1.Grant) (grants []access.Grant) {
	if len(messages) == 0 || len(messages) > access.MaxGrants {
		v.Add(field, "has %d grants; it must have 1 to %d", len(messages), access.MaxGrants)
		return nil
	}
	size := 0
	for i, m := range messages {
		g := access.Grant{Role: access.Role(m.GetRole()), Tenants: m.GetTenants(), Queues: m.GetQueues(), ReadPayloads: m.GetReadPayloads()}
		if len(g.Tenants) == 0 && (g.Role == access.Worker || g.Role == access.Admin) {
			g.Tenants = []string{access.All}
		}
		if len(g.Queues) == 0 && g.Role == access.Admin {
			g.Queues = []string{access.All}
		}
		if err := g.Validate(); err != nil {
			v.Add(fmt.Sprintf("%s[%d]", field, i), "is not valid: %s", err)
		}
		for _, pattern := range slices.Concat(g.Tenants, g.Queues) {
			size += len(pattern)
		}
		grants = append(grants, g)
	}
	if size > access.MaxGrantBytes {
		v.Add(field, "has %d bytes of tenant and queue names; at most %d are allowed; use prefixes such as acme.*", size, access.MaxGrantBytes)
	}
	return grants
}

func tokenMessage(t access.Token) *carillonv1.Token {
	m := &carillonv1.Token{
		Name: t.Name, Grants: convert.GrantMessages(t.Grants), CreateTime: timestamppb.New(t.Created), CreatedBy: t.CreatedBy, Expired: t.ExpiredAt(time.Now()),
	}
	if !t.Expires.IsZero() {
		m.ExpireTime = timestamppb.New(t.Expires)
	}
	return m
}
