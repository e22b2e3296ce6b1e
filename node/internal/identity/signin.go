package identity

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/carillon-scheduler/carillon/internal/access"
)

var (
	errIssuerDown   = fmt.Errorf("%w: the identity provider is not available", access.ErrUnverifiable)
	errNoEndpoints  = errors.New("the identity provider's discovery document lacks an https authorization_endpoint or token_endpoint")
	errNoIDToken    = errors.New("the identity provider returned no ID token; allow the scope openid for the console's client")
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
	return config.AuthCodeURL(attempt.State, oidc.Nonce(attempt.Nonce), oauth2.S256ChallengeOption(attempt.Verifier)), nil
}

func (s SignIn) Redeem(ctx context.Context, attempt access.SignInAttempt, code string) (string, time.Time, error) {
	raw, err := s.exchange(ctx, attempt, code)
	if err != nil {
		return "", time.Time{}, err
	}
	verified, err := s.Provider.verify(ctx, raw, access.HashOf(raw))
	if err != nil {
		return "", time.Time{}, err
	}
	clientID := s.Provider.issuer.ClientID
	party, hasParty := verified.claims["azp"]
	if verified.claims["nonce"] != attempt.Nonce || !slices.Contains(claimValues(verified.claims, "aud"), clientID) || hasParty && party != clientID {
		return "", time.Time{}, errOtherAttempt
	}
	return raw, verified.expires, nil
}

// exchange returns the unverified ID token for a code.
func (s SignIn) exchange(ctx context.Context, attempt access.SignInAttempt, code string) (string, error) {
	config, err := s.oauthConfig(ctx, attempt)
	if err != nil {
		return "", err
	}
	if config.ClientSecret, err = s.Provider.issuer.readClientSecret(); err != nil {
		return "", s.explain(err)
	}
	client := s.Provider.issuer.client()
	client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse } // the request has secrets
	response, err := config.Exchange(oidc.ClientContext(ctx, client), code, oauth2.VerifierOption(attempt.Verifier))
	if err != nil {
		return "", s.explain(err)
	}
	raw, _ := response.Extra("id_token").(string)
	if raw == "" {
		return "", errNoIDToken
	}
	return raw, nil
}

// explain returns what an anonymous visitor may learn about a failed exchange, and logs the rest. It drops the body of the provider's
// response, which can quote the request.
func (s SignIn) explain(err error) error {
	if refused, ok := errors.AsType[*oauth2.RetrieveError](err); ok {
		if refused.ErrorCode != "" && refused.Response.StatusCode < http.StatusInternalServerError {
			return fmt.Errorf("the identity provider refused the code with %.60q; if this happens again, check --oidc-client-id and "+
				"--oidc-client-secret-file", refused.ErrorCode)
		}
		err = fmt.Errorf("status %d", refused.Response.StatusCode)
	}
	if !errors.Is(err, context.Canceled) {
		s.Provider.logger.Warn("cannot finish a sign-in at the OIDC issuer", "issuer", s.Provider.issuer.URL, "error", fmt.Sprintf("%.500s", err))
	}
	return errIssuerDown
}
