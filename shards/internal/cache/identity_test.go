package cache

import (
	"testing"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// TestIdentityHashIsStable compares identityOf with a golden value. If the hash changed, writes started by an earlier
// release could not be resumed.
func TestIdentityHashIsStable(t *testing.T) {
	opts := Options{Format: format.Options{Tokens: 8, CSV: map[string]string{"sep": ";"}}, SkipBad: 2}
	const want = "781fffb10a6d6b5a70b2bc1a9b6c51dd"
	if got := identityOf("csv", opts, ipcfile.Whole{}, nil, "/data"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
