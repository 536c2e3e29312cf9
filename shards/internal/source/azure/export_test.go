//go:build !nocloud

package azure

import (
	"context"
	"time"
)

const Searches = azureSearches

type Store = azureStore

type Tokens = azureTokens

var ParseAzureListing = parseAzureListing

// SetTokenAsked sets when the chain was last asked for a token.
func (s *azureStore) SetTokenAsked(when time.Time) { s.tokens.asked = when }

func (t *azureTokens) Get(ctx context.Context, refused string) (string, error) {
	return t.get(ctx, refused)
}
