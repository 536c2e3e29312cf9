package discover

import (
	"context"
	"io"
	"path"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// FingerprintListing returns the files that a saved position's fingerprint covers.
func (d *Found) FingerprintListing(ctx context.Context) *fingerprint.Listing {
	if x := d.Index; x != nil && x.NumListed() > 0 {
		inventory := x.Files
		file := func(i int) (string, int64) { return inventory.Names[i], inventory.Sizes[i] }
		return &fingerprint.Listing{Len: x.NumListed(), File: file, Base: inventory.Base, Stem: trimExtension}
	}
	files := d.Files
	listing := &fingerprint.Listing{Len: len(files), Stem: trimExtension}
	listing.File = func(i int) (string, int64) { return files[i].Name, files[i].Size }
	// On a mounted bucket, each excerpt would start a download of many megabytes.
	if len(files) > 0 && !d.IsRemote() && !source.MountOf(ctx, files[0].Name).Bucket {
		listing.Hash = func(i int, kind string, hash func(io.ReaderAt) ([]byte, error)) ([]byte, error) {
			return source.CachedIfMounted(ctx, kind, files[i], func() ([]byte, error) {
				file, err := source.Open(ctx, files[i])
				if err != nil {
					return nil, err
				}
				defer file.Close()
				return hash(file)
			})
		}
	}
	return listing
}

// trimExtension returns name without its extension and compression suffix. An extension begins with a letter and has
// no punctuation, so the numbers in log.20260301 and train.tfrecord-00001 are kept.
func trimExtension(name string) string {
	name = format.TrimCompression(name)
	extension := strings.TrimPrefix(path.Ext(name), ".")
	if extension == "" || extension[0] <= '9' || strings.ContainsAny(extension, "-_") {
		return name
	}
	return name[:len(name)-len(extension)-1]
}
