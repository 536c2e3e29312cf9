//go:build !nocloud

package azure

import (
	"context"
	"time"
)

const MaxTokenAttempts = maxTokenAttempts

type Store = azureStore

type TokenCache = tokenCache

var ParseAzureListing = parseAzureListing

// SetLastTokenFetch sets the time at which a token was last requested from the credential chain.
func (s *azureStore) SetLastTokenFetch(when time.Time) { s.tokens.lastFetch = when }

func (t *tokenCache) Get(ctx context.Context, refused string) (string, error) {
	return t.get(ctx, refused)
}
