package cache

import (
	"fmt"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// Opening is repeated if the user deletes the entry, and what it has protected is released only afterwards.
func TestOpenIsRepeatedIfEntryIsDeleted(t *testing.T) {
	attempts, released := 0, 0
	_, err := openProtected(Options{}, func(opts Options) (mapped.Reader, error) {
		opts.afterOpen(func() { released++ })
		if released > 0 {
			t.Error("an entry was released before the table was open")
		}
		if attempts++; attempts == 1 {
			return nil, fmt.Errorf("columns.json: %w", errEntryDeleted)
		}
		return nil, nil
	})
	if err != nil || attempts != 2 || released != 2 {
		t.Errorf("got error %v after %d attempts and %d releases, want no error after 2 of each", err, attempts, released)
	}
}
