package identity

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

const (
	// proxyTokenBytes is the largest token whose cookie fits in the 4 KiB of response headers that proxies commonly allow.
	// secondCookieBytes is how much of that the name, attributes and seal of another cookie take.
	proxyTokenBytes   = 2400
	secondCookieBytes = 150
)

var (
	errIssuerDown   = fmt.Errorf("%w: the identity provider is not available", access.ErrUnverifiable)
	errNoEndpoints  = errors.New("the identity provider's discovery document lacks an https authorization_endpoint or token_endpoint")
	errNoIDToken    = errors.New("the identity provider returned no ID token; allow the scope openid for the console's client")
	errSessionEnded = errors.New("your session at the identity provider has ended")
	errOtherAttempt = errors.New("the ID token was issued for another client or another attempt to sign in")
)

// SignIn implements access.SignInProvider for a provider with a client id.
type SignIn struct{ Provider *Provider }

// Enabled returns true.
func (SignIn) Enabled() bool { return true }

// oauthConfig returns the console's client, without its secret.
func (s SignIn) oauthConfig(ctx context.Context, attempt access.SignInAttempt) (*oauth2.Config, error) {
	keys := s.Provider.awaitKeys(ctx, func(k *keySet) bool { return k.discovered != nil })
	if keys == nil || keys.discovered == nil {
		return nil, errIssuerDown
	}
	issuer, found := s.Provider.issuer, keys.discovered
	if checkURL(found.AuthorizationURL) != nil || checkURL(found.TokenURL) != nil {
		return nil, errNoEndpoints
	}
	// By default the library tries both styles in turn, but a code can be used only once.
	style := oauth2.AuthStyleInParams
	if issuer.ClientSecretFile != "" && (len(found.AuthMethods) == 0 || slices.Contains(found.AuthMethods, "client_secret_basic")) {
		style = oauth2.AuthStyleInHeader
	}
	scopes := issuer.Scopes
	if !slices.Contains(scopes, oidc.ScopeOpenID) {
		scopes = slices.Concat([]string{oidc.ScopeOpenID}, scopes)
	}
	return &oauth2.Config{
		ClientID: issuer.ClientID, RedirectURL: attempt.RedirectURL, Scopes: scopes,
		Endpoint: oauth2.Endpoint{AuthURL: found.AuthorizationURL, TokenURL: found.TokenURL, AuthStyle: style},
	}, nil
}

func (s SignIn) AuthorizationURL(ctx context.Context, attempt access.SignInAttempt) (string, error) {
	config, err := s.oauthConfig(ctx, attempt)
	if err != nil {
		return "", err
	}
	options := []oauth2.AuthCodeOption{oidc.Nonce(attempt.Nonce), oauth2.S256ChallengeOption(attempt.Verifier)}
	for _, param := range s.Provider.issuer.Params {
		name, value, _ := strings.Cut(param, "=")
		options = append(options, oauth2.SetAuthURLParam(name, value))
	}
	return config.AuthCodeURL(attempt.State, options...), nil
}

func (s SignIn) Redeem(ctx context.Context, attempt access.SignInAttempt, code string) (access.Session, error) {
	session, verified, err := s.exchange(ctx, attempt, "code", func(ctx context.Context, config *oauth2.Config) (*oauth2.Token, error) {
		return config.Exchange(ctx, code, oauth2.VerifierOption(attempt.Verifier))
	})
	if err == nil && verified.claims["nonce"] != attempt.Nonce {
		return access.Session{}, errOtherAttempt
	}
	return session, err
}

func (s SignIn) Renew(ctx context.Context, renewal string) (access.Session, error) {
	subject, refreshToken, _ := strings.Cut(renewal, "\n")
	session, verified, err := s.exchange(ctx, access.SignInAttempt{}, "renewal", func(ctx context.Context, config *oauth2.Config) (*oauth2.Token, error) {
		return redeemRefreshToken(ctx, config, refreshToken)
	})
	if err == nil && verified.subject != subject {
		return access.Session{}, errOtherAttempt
	}
	return session, err
}

// redeemRefreshToken repeats the scopes of the sign-in, without which some providers omit the ID token or its claims. A provider that
// granted fewer may refuse that, and is asked again without them. The result keeps the refresh token unless there is a new one.
func redeemRefreshToken(ctx context.Context, config *oauth2.Config, refreshToken string) (*oauth2.Token, error) {
	request := clientcredentials.Config{ // config.TokenSource cannot send scopes
		ClientID: config.ClientID, ClientSecret: config.ClientSecret, Scopes: config.Scopes,
		TokenURL: config.Endpoint.TokenURL, AuthStyle: config.Endpoint.AuthStyle,
		EndpointParams: url.Values{"grant_type": {"refresh_token"}, "refresh_token": {refreshToken}},
	}
	token, err := request.Token(ctx)
	if refused, ok := errors.AsType[*oauth2.RetrieveError](err); ok && (refused.ErrorCode == "invalid_scope" || refused.ErrorCode == "invalid_request") {
		request.Scopes = nil
		return request.Token(ctx)
	}
	return token, err
}

// exchange makes a request to the token endpoint, and verifies the ID token in the response. what names the request in errors.
func (s SignIn) exchange(
	ctx context.Context, attempt access.SignInAttempt, what string, request func(context.Context, *oauth2.Config) (*oauth2.Token, error),
) (none access.Session, _ *verifiedJWT, _ error) {
	config, err := s.oauthConfig(ctx, attempt)
	if err != nil {
		return none, nil, err
	}
	if config.ClientSecret, err = s.Provider.issuer.readClientSecret(); err != nil {
		return none, nil, s.explain(what, err)
	}
	client := s.Provider.issuer.client()
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse } // the request has secrets
	response, err := request(oidc.ClientContext(ctx, client), config)
	if err != nil {
		return none, nil, s.explain(what, err)
	}
	raw, _ := response.Extra("id_token").(string)
	if raw == "" {
		return none, nil, errNoIDToken
	}
	verified, err := s.Provider.verify(ctx, raw, access.HashOf(raw))
	if err != nil {
		return none, nil, err
	}
	party, hasParty := verified.claims["azp"]
	if !slices.Contains(claimValues(verified.claims, "aud"), config.ClientID) || hasParty && party != config.ClientID {
		return none, nil, errOtherAttempt
	}
	return access.Session{Token: raw, Expires: verified.expires, Renewal: s.renewal(raw, verified.subject, response.RefreshToken)}, verified, nil
}

// renewal returns Session.Renewal. A refresh token that the operator has not asked for must not be the reason that a response
// outgrows a proxy's default limit, because the sign-in would then fail.
func (s SignIn) renewal(idToken, subject, refreshToken string) string {
	renewal := subject + "\n" + refreshToken // a subject is printable
	outgrowsProxy := len(idToken) <= proxyTokenBytes && len(idToken)+len(renewal)+secondCookieBytes > proxyTokenBytes
	switch {
	case refreshToken == "":
	case len(renewal) > access.MaxRenewalBytes:
		s.Provider.logger.Warn("a sign-in will not be renewed, because its refresh token is too long", "bytes", len(renewal), "limit", access.MaxRenewalBytes)
	case outgrowsProxy && !slices.Contains(s.Provider.issuer.Scopes, oidc.ScopeOfflineAccess):
		s.Provider.logger.Warn("a sign-in will not be renewed, because its cookies could exceed a proxy's limit on headers; " +
			"raise any such limit, and add offline_access to --oidc-scope")
	default:
		return renewal
	}
	return ""
}

// explain returns what an anonymous visitor may learn about a failed exchange, and logs the rest. It drops the body of the provider's
// response, which can quote the request.
func (s SignIn) explain(what string, err error) error {
	if refused, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		switch {
		case isOutage(refused):
		case what == "renewal" && refused.ErrorCode == "invalid_grant":
			return errSessionEnded
		default:
			return fmt.Errorf("the identity provider refused the %s with %.60q; if this happens again, check --oidc-client-id and "+
				"--oidc-client-secret-file", what, refused.ErrorCode)
		}
		err = fmt.Errorf("status %d", refused.Response.StatusCode)
	}
	if !errors.Is(err, context.Canceled) {
		s.Provider.logger.Warn("cannot finish a sign-in at the OIDC issuer", "issuer", s.Provider.issuer.URL, "error", fmt.Sprintf("%.500s", err))
	}
	return errIssuerDown
}

// isOutage reports whether a failure says nothing about the request, which may therefore succeed later.
func isOutage(refused *oauth2.RetrieveError) bool {
	status := refused.Response.StatusCode
	return status >= http.StatusInternalServerError || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout ||
		slices.Contains([]string{"", "temporarily_unavailable", "server_error", "slow_down"}, refused.ErrorCode)
}
