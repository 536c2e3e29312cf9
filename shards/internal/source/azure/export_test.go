//go:build !nocloud

package azure

import (
	"context"
	"time"
)

const Searches = maxTokenAttempts

type Store = azureStore

type Tokens = tokenCache

var ParseAzureListing = parseAzureListing

// SetLastTokenFetch sets the time at which a token was last requested from the credential chain.
func (s *azureStore) SetTokenAsked(when time.Time) { s.tokens.lastFetch = when }

func (t *tokenCache) Get(ctx context.Context, refused string) (string, error) {
	return t.get(ctx, refused)
}
