package client

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/paging"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// WhoAmI returns the identity and grants that the server derives from the client's
// credentials, and the server's authentication mode.
func (c *Client) WhoAmI(ctx context.Context) (*carillonv1.WhoAmIResponse, error) {
	return unary(ctx, c, standard, c.access.WhoAmI, &carillonv1.WhoAmIRequest{})
}

// SetAuthMode changes the cluster's authentication mode. Selecting enforce needs an
// admin's credentials, whatever the current mode is.
func (c *Client) SetAuthMode(
	ctx context.Context, req *carillonv1.SetAuthModeRequest,
) (*carillonv1.SetAuthModeResponse, error) {
	return unary(ctx, c, standard, c.access.SetAuthMode, req)
}

// CreateToken creates an API token. The response has its secret, which cannot be read
// again. Unless req has a secret, the client generates one, so that a retry after a
// lost response returns the same token.
func (c *Client) CreateToken(
	ctx context.Context, req *carillonv1.CreateTokenRequest,
) (*carillonv1.CreateTokenResponse, error) {
	if req != nil && req.Secret == "" {
		var random [32]byte
		_, _ = rand.Read(random[:]) // it never fails
		req = proto.CloneOf(req)
		req.Secret = "crl_" + base64.RawURLEncoding.EncodeToString(random[:])
	}
	return unary(ctx, c, standard, c.access.CreateToken, req)
}

// ListTokens iterates over the API tokens, including expired ones, paging like
// [Client.ListJobs].
func (c *Client) ListTokens(
	ctx context.Context, req *carillonv1.ListTokensRequest,
) iter.Seq2[*carillonv1.Token, error] {
	return paging.Items(pages(ctx, c, standard, c.access.ListTokens, req), (*carillonv1.ListTokensResponse).GetTokens)
}

// RevokeToken deletes an API token, or returns [ErrNotFound]. All reachable nodes
// reject the token within 5 seconds. The call is retried only if the failed try is
// known to have had no effect.
func (c *Client) RevokeToken(ctx context.Context, req *carillonv1.RevokeTokenRequest) error {
	_, err := unary(ctx, c, standard, c.access.RevokeToken, req)
	return err
}

// PutBinding creates or replaces a binding, which gives grants to the callers with a
// certain client certificate or JWT claim.
func (c *Client) PutBinding(ctx context.Context, req *carillonv1.PutBindingRequest) (*carillonv1.Binding, error) {
	res, err := unary(ctx, c, standard, c.access.PutBinding, req)
	return res.GetBinding(), err
}

// ListBindings iterates over the bindings, paging like [Client.ListJobs].
func (c *Client) ListBindings(
	ctx context.Context, req *carillonv1.ListBindingsRequest,
) iter.Seq2[*carillonv1.Binding, error] {
	return paging.Items(pages(ctx, c, standard, c.access.ListBindings, req), (*carillonv1.ListBindingsResponse).GetBindings)
}

// DeleteBinding deletes a binding, or returns [ErrNotFound]. It is retried like
// [Client.RevokeToken].
func (c *Client) DeleteBinding(ctx context.Context, req *carillonv1.DeleteBindingRequest) error {
	_, err := unary(ctx, c, standard, c.access.DeleteBinding, req)
	return err
}

// ListAuditRecords iterates over the audit records that match the request's filters,
// newest first, paging like [Client.ListJobs]. It needs the admin role.
func (c *Client) ListAuditRecords(
	ctx context.Context, req *carillonv1.ListAuditRecordsRequest,
) iter.Seq2[*carillonv1.AuditRecord, error] {
	return paging.Items(pages(ctx, c, standard, c.audit.ListAuditRecords, req), (*carillonv1.ListAuditRecordsResponse).GetRecords)
}
