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
	azureScope    = "https://storage.azure.com/.default" // in all of Azure's clouds
	azureRenewal  = 5 * time.Minute                      // before a token expires
	azureSearches = 3                                    // in a row, since a busy machine may miss its managed identity
)

// Chain returns Azure's default chain of credentials. Tests replace it.
var Chain = func() (azcore.TokenCredential, error) {
	return azidentity.NewDefaultAzureCredential(nil)
}

// azureTokens keeps the token from Chain. Without it, each request would run the az command.
type azureTokens struct {
	mu     remote.Mutex
	chain  azcore.TokenCredential
	token  azcore.AccessToken // the last one
	asked  time.Time          // when the chain last answered
	err    error              // its error then
	misses int                // how often in a row it has failed
}

// get returns a token other than refused, if the chain has one.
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

// due reports whether to ask the chain. It may return the same token until that expires, so
// there is a pause between the questions.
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

// azureTokenError says why there is no token.
type azureTokenError struct {
	why     string
	expired bool // whether there has been one
	again   bool // whether the next try asks the chain again
}

func (e *azureTokenError) Error() string { return e.why }

var (
	jsonWebToken = lazy.Regexp(`eyJ[\w.-]+`)
	dashedLine   = lazy.Regexp(`-{10,}`)
)

// azureChainFailure returns an error of the chain in one line, without secrets. It may quote
// the answer of a login server, or the output of a command.
func azureChainFailure(err error) string {
	text := remote.WithoutSecrets(err.Error(), os.Getenv("AZURE_CLIENT_SECRET"), os.Getenv("AZURE_PASSWORD"), os.Getenv("AZURE_CLIENT_CERTIFICATE_PASSWORD"))
	text = jsonWebToken().ReplaceAllString(text, "***")
	text = dashedLine().ReplaceAllString(text, "")
	return strings.Join(strings.Fields(text), " ")
}
