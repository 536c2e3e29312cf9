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

// SetTokenAsked sets when the chain was last asked for a token.
func (s *azureStore) SetTokenAsked(when time.Time) { s.tokens.lastFetch = when }

func (t *tokenCache) Get(ctx context.Context, refused string) (string, error) {
	return t.get(ctx, refused)
}
