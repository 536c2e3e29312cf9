package storage

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Version implements shards.Table.Version.
func (t *Table) Version() string { return t.version }

// Snapshot returns a record of the files found at the table's path, for use as Options.Snapshot. It uses 8 bytes per
// file, or more for a stream. Its format may change between releases. The caller must not modify it.
func (t *Table) Snapshot() []byte { return t.snapshot }

func computeVersion(rows mapped.Reader, files []source.File, opts Options) string {
	hash, key := sha256.New(), cache.Identity(rows)
	stabletext.Fprintf(hash, "%q %d %v %q %q\n", key, opts.MaxLength, opts.Fill, opts.FillText, opts.Matrices)
	// MaxLength also truncates these columns
	if lists := opts.readOptions().AsLists; opts.MaxLength > 0 && len(lists) > 0 && !opts.Whole {
		stabletext.Fprintf(hash, "%q\n", slices.Compact(slices.Sorted(slices.Values(lists))))
	}
	if key == "" {
		dir, _ := os.Getwd() // if this fails, no relative path could have been opened
		for _, f := range files {
			if !filepath.IsAbs(f.Name) {
				f.Name = slashpath.Join(dir, f.Name)
			}
			stabletext.Fprintf(hash, "%q %d %q\n", slashpath.Clean(f.Name), f.Size, f.Version())
		}
	}
	return fmt.Sprintf("%.16x", hash.Sum(nil))
}
