package cache

import (
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/storage/cache/filecopy"
)

// newDownloads returns the cache entry for raw copies of the remote files, or nil if no copies are needed. JSON that
// contains objects or nulls may be decoded twice, with and without flattening, and the copies save a second download.
// The caller must pass a non-nil result to closeDownloads.
func newDownloads(in input, opts Options) *filecopy.Entry {
	mayDecodeTwice := in.format.OnlyJSONNests && in.hasJSON
	if !in.isRemote() || !mayDecodeTwice {
		return nil
	}
	downloads := filecopy.New(in.path, in.files, opts.Dir, opts.Size)
	if downloads == nil {
		return nil
	}
	exists := downloads.Protect() // keep the scan from evicting the files it is about to read
	if !exists && !opts.KeepDownloads {
		return nil
	}
	return downloads
}

// closeDownloads makes the downloaded files evictable again. It deletes them if the dataset is fully decoded, so that
// they will not be needed again.
func closeDownloads(downloads *filecopy.Entry, a planAttempt) {
	if wasUsed := downloads.Close(); !wasUsed || a.err != nil {
		return
	}
	needsFlatColumns := a.opts.Read.Whole && !a.meta.Flat
	hasAllColumns := a.wanted == nil && !needsFlatColumns
	if hasAllColumns && allChunksSatisfy(a.dir, a.meta.Chunks, cachedir.Exists) {
		downloads.RemoveIfUnused()
	}
}
