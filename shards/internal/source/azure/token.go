//go:build !nocloud

package azure

import (
	"context"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/remote"
)

const (
	azureScope   = "https://storage.azure.com/.default" // the same in all Azure clouds
	azureRenewal = 5 * time.Minute                      // how long before expiry a token is renewed
	// attempts without a pause; a busy machine may fail to find its managed identity
	azureSearches = 3
)

// Chain returns Azure's default credential chain. Tests replace it.
var Chain = func() (azcore.TokenCredential, error) {
	return azidentity.NewDefaultAzureCredential(nil)
}

// tokenCache caches the access token from Azure's credential chain. Without it, every request could run the Azure
// CLI.
type azureTokens struct {
	mu     remote.Mutex
	chain  azcore.TokenCredential
	token  azcore.AccessToken // the most recently obtained token
	asked  time.Time          // when the last fetch finished
	err    error              // the error from the last fetch
	misses int                // number of consecutive failed fetches
}

// get returns an access token, refreshing it if necessary. If the server has just rejected a token, pass it as
// rejected to request a new one; the result may still be the same token.
func (t *azureTokens) get(ctx context.Context, refused string) (string, error) {
	if err := t.mu.Lock(ctx); err != nil {
		return "", err
	}
	defer t.mu.Unlock()
	if t.due(refused) {
		token, err := t.ask(ctx)
		if ctx.Err() != nil {
			return "", context.Cause(ctx)
		}
		t.asked = time.Now()
		t.err = err
		if err != nil {
			t.misses++
		} else {
			t.token = token
			t.misses = 0
		}
	}
	if t.err == nil || time.Now().Before(t.token.ExpiresOn) {
		return t.token.Token, nil
	}
	return "", &azureTokenError{why: azureChainFailure(t.err), expired: t.token.Token != "", again: t.misses < azureSearches}
}

// needsRefresh reports whether to fetch a new token, because the cached one is missing, is expiring or equals
// rejected. Refreshes are rate-limited, since the credential chain may return the same token until it expires.
func (t *azureTokens) due(refused string) bool {
	now := time.Now()
	rested := now.Sub(t.asked) >= remote.MaxWait
	if !now.Before(t.token.ExpiresOn) {
		return rested || t.misses < azureSearches
	}
	return rested && (t.token.Token == refused || t.token.ExpiresOn.Sub(now) < azureRenewal)
}

func (t *azureTokens) ask(ctx context.Context) (azcore.AccessToken, error) {
	if t.chain == nil {
		chain, err := Chain()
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
	why     string
	expired bool // whether an earlier token was obtained and has expired
	again   bool // whether an immediate retry would query the credential chain again
}

func (e *azureTokenError) Error() string { return e.why }

var (
	jsonWebToken = lazy.Regexp(`eyJ[\w.-]+`)
	dashedLine   = lazy.Regexp(`-{10,}`)
)

// redactChainError formats an error from the credential chain as a single line, with secrets removed. The original
// error may quote a login server's response or a command's output.
func azureChainFailure(err error) string {
	text := remote.WithoutSecrets(err.Error(), os.Getenv("AZURE_CLIENT_SECRET"), os.Getenv("AZURE_PASSWORD"), os.Getenv("AZURE_CLIENT_CERTIFICATE_PASSWORD"))
	text = jsonWebToken().ReplaceAllString(text, "***")
	text = dashedLine().ReplaceAllString(text, "")
	return strings.Join(strings.Fields(text), " ")
}
