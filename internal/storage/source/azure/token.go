//go:build !nocloud

package azure

import (
	"context"
	"errors"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

const (
	azureScope         = "https://storage.azure.com/.default" // the same in all Azure clouds
	tokenRenewalMargin = 5 * time.Minute                      // how long before expiry a token is renewed
	// attempts without a pause; a busy machine may fail to find its managed identity
	maxTokenAttempts = 3
)

// Chain returns Azure's default credential chain. Tests replace it.
var Chain = func() (azcore.TokenCredential, error) {
	return azidentity.NewDefaultAzureCredential(nil)
}

// tokenCache caches the access token from Azure's credential chain. Without it, every request could run the Azure
// CLI.
type tokenCache struct {
	client *http.Client // for login requests

	mu        remote.Mutex
	chain     azcore.TokenCredential
	token     azcore.AccessToken // the most recently obtained token
	lastFetch time.Time          // when the last fetch finished
	err       error              // the error from the last fetch
	failures  int                // number of consecutive failed fetches
}

// get returns an access token, refreshing it if necessary. If the server has just rejected a token, pass it as
// rejected to request a new one; the result may still be the same token.
func (t *tokenCache) get(ctx context.Context, rejected string) (string, error) {
	if err := t.mu.Lock(ctx); err != nil {
		return "", err
	}
	defer t.mu.Unlock()
	if t.needsRefresh(rejected) {
		token, err := t.fetch(ctx)
		if ctx.Err() != nil {
			return "", context.Cause(ctx)
		}
		t.lastFetch = time.Now()
		t.err = err
		if err != nil {
			t.failures++
		} else {
			t.token = token
			t.failures = 0
		}
	}
	if t.err == nil || time.Now().Before(t.token.ExpiresOn) {
		return t.token.Token, nil
	}
	return "", &azureTokenError{
		reason:      redactChainError(t.err),
		hasExpired:  t.token.Token != "",
		isOutage:    isLoginOutage(t.err),
		isRetryable: t.failures < maxTokenAttempts,
	}
}

// isLoginOutage reports whether err means that the login server is overloaded or failing.
func isLoginOutage(err error) bool {
	failed, ok := errors.AsType[*azidentity.AuthenticationFailedError](err)
	return ok && failed.RawResponse != nil && (&remote.StatusError{Status: failed.RawResponse.StatusCode}).IsUnavailable()
}

// needsRefresh reports whether to fetch a new token, because the cached one is missing, is expiring or equals
// rejected. Refreshes are rate-limited, since the credential chain may return the same token until it expires.
func (t *tokenCache) needsRefresh(rejected string) bool {
	now := time.Now()
	cooldownOver := now.Sub(t.lastFetch) >= remote.MaxWait
	if !now.Before(t.token.ExpiresOn) {
		return cooldownOver || t.failures < maxTokenAttempts
	}
	return cooldownOver && (t.token.Token == rejected || t.token.ExpiresOn.Sub(now) < tokenRenewalMargin)
}

func (t *tokenCache) fetch(ctx context.Context) (azcore.AccessToken, error) {
	if t.chain == nil {
		chain, err := newCredential(t.client)
		if err != nil {
			return azcore.AccessToken{}, err
		}
		t.chain = chain
	}
	token, err := t.chain.GetToken(ctx, policy.TokenRequestOptions{Scopes: []string{azureScope}})
	if err == nil && token.Token == "" {
		err = errors.New("the Azure access token is empty")
	}
	return token, err
}

// azureTokenError describes a failure to obtain an access token.
type azureTokenError struct {
	reason      string
	hasExpired  bool // whether an earlier token was obtained and has expired
	isOutage    bool // whether the login server has reported that it is unavailable
	isRetryable bool // whether an immediate retry would query the credential chain again
}

func (e *azureTokenError) Error() string { return e.reason }

var (
	jsonWebToken = lazy.Regexp(`eyJ[\w.-]+`)
	dashedLine   = lazy.Regexp(`-{10,}`)
)

// redactChainError formats an error from the credential chain as a single line, with secrets removed. The original
// error may quote a login server's response or a command's output.
func redactChainError(err error) string {
	text := remote.RedactSecrets(err.Error(), os.Getenv("AZURE_CLIENT_SECRET"), os.Getenv("AZURE_STORAGE_CLIENT_SECRET"),
		os.Getenv("AZURE_PASSWORD"), os.Getenv("AZURE_CLIENT_CERTIFICATE_PASSWORD"))
	text = jsonWebToken().ReplaceAllString(text, "***")
	text = dashedLine().ReplaceAllString(text, "")
	return strings.Join(strings.Fields(text), " ")
}
