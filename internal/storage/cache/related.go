package cache

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Cache entries are related if they have the same source directory and the same optionsKey. They may differ in their
// files, their selected columns, flattening, and whether bad rows are skipped. An entry's name includes the first
// digits of its optionsKey, so related entries can be found without opening unrelated ones.

const (
	optionsDigits = 4
	// quickDecodeBytes is the dataset size up to which decoding is so fast that overlooking a related entry costs
	// little.
	quickDecodeBytes = 16 << 20
)

// relatedEntries returns the directories of the cache entries that may have the same source directory and options as
// d, newest first.
func (d *dataset) relatedEntries() []string {
	return cachedir.Related(d.dir, d.index != nil || source.TotalSize(d.files) > quickDecodeBytes)
}

// readMetadata reads the about.json file of the cache entry in dir.
func readMetadata(dir string) (meta metadata, err error) {
	err = cachedir.ReadJSON(slashpath.Join(dir, metadataName), &meta)
	return meta, err
}

// reuseExistingEntry points d at another cache entry that already contains the required rows, if that avoids decoding
// them again.
func (d *dataset) reuseExistingEntry() {
	if _, err := os.Stat(d.metadataFile()); err != nil && d.index == nil && d.opts.indexScan == nil {
		d.useEquivalentEntry()
	}
	d.useWiderEntry()
}

// useEquivalentEntry points d at a cache entry for the same files whose options differ only in ways that do not
// affect this data, if there is one.
func (d *dataset) useEquivalentEntry() {
	suffix := versionSuffix(entryVersion(d.format))
	for _, dir := range d.relatedEntries() {
		meta, err := readMetadata(dir)
		if err != nil {
			continue
		}
		sameInput := meta.OptionsKey == d.optionsKey && meta.Listing == d.listingHash
		sameVersion := strings.HasSuffix(meta.VariantKey, suffix) && len(meta.VariantKey) == len(d.variantKey)
		if !sameInput || !sameVersion {
			continue
		}
		// The other entry's Flat and Clean flags apply only to the columns that it stores.
		covers := meta.Wanted == nil || d.wanted != nil && !slices.ContainsFunc(d.wanted, func(name string) bool { return !meta.Wanted.Has(name) })
		sameValues := meta.Flat || meta.VariantKey == d.variantKey
		sameRows := meta.Clean || meta.Skips == d.skipsBadRows()
		if covers && sameValues && sameRows {
			d.variantKey = meta.VariantKey
			d.dir = d.entryDir(d.wanted, meta.Skips)
			if _, err := os.Stat(d.metadataFile()); err == nil {
				return
			}
		}
	}
}

// useWiderEntry points d at a fully decoded cache entry that has the same source files and a superset of the wanted
// columns, if there is one. It does nothing if d's current entry is fully decoded.
func (d *dataset) useWiderEntry() {
	if d.wanted == nil {
		return
	}
	complete := func(dir string) (format.Wanted, bool) {
		meta, err := readMetadata(dir)
		if d.index != nil {
			meta.Chunks = d.meta.Chunks
		}
		sameInput := err == nil && meta.VariantKey == d.variantKey && meta.Listing == d.listingHash
		sameRows := meta.Clean || meta.Skips == d.skipsBadRows()
		if !sameInput || !sameRows {
			return meta.Wanted, false
		}
		lacksColumn := slices.ContainsFunc(d.wanted, func(name string) bool { return !meta.Wanted.Has(name) })
		return meta.Wanted, !lacksColumn && allChunksSatisfy(dir, meta.Chunks, cachedir.Exists)
	}
	for _, dir := range append([]string{d.entryDir(nil, d.skipsBadRows())}, d.relatedEntries()...) {
		if wanted, ok := complete(dir); ok {
			if _, currentIsComplete := complete(d.dir); !currentIsComplete {
				d.dir = dir
				d.wanted = wanted
				d.opts.Format.Wanted = wanted
			}
			return
		}
	}
}

// linkUnchangedChunks hard-links chunks whose source files are unchanged from the related cache entries into this
// one. It returns the entries that are now obsolete, including those written for older versions of the format.
func (s *scan) linkUnchangedChunks(related []string) (replaced []string) {
	d := s.dataset
	var wanted map[string]int
	for _, dir := range related {
		meta, err := readMetadata(dir)
		if err != nil && dir == d.entryDir(d.wanted, !d.skipsBadRows()) { // that entry's scan stopped at a bad row
			meta, err = metadata{VariantKey: d.variantKey, Wanted: d.wanted, Skips: !d.skipsBadRows(), Choice: d.selectionKey()}, nil
		}
		if err == nil && d.supersedes(meta.VariantKey) {
			replaced = append(replaced, dir)
		}
		if err != nil || meta.VariantKey != d.variantKey || !slices.Equal(meta.Wanted, d.wanted) {
			continue
		}
		if wanted == nil {
			wanted = map[string]int{}
			for i := range d.meta.Chunks {
				wanted[d.chunkKey(i)] = i
			}
		}
		entries, _ := os.ReadDir(dir) // on failure, the chunks are decoded again
		before := len(wanted)
		for _, e := range entries {
			for _, name := range []string{"shards", "shards-again"} {
				from := slashpath.Join(dir, e.Name(), name)
				key, _ := os.ReadFile(slashpath.Join(from, decode.KeyFile))
				i, ok := wanted[string(key)]
				sameRows := ok && (meta.Skips == d.skipsBadRows() || s.isClean(i))
				if !sameRows || !hasTypes(from, s.types) {
					continue
				}
				if err := linkChunk(from, d.chunkDir(i)); err == nil {
					delete(wanted, string(key))
				}
			}
		}
		if len(wanted) < before && meta.Choice == d.selectionKey() {
			replaced = append(replaced, dir)
		}
	}
	return replaced
}

func hasTypes(dir string, types []format.Column) bool {
	stored, _ := decode.ReadColumns(dir) // an error leaves the schema empty
	return slices.EqualFunc(stored, types, func(a, b format.Column) bool {
		return decode.SameType(&a, &b) && slices.Equal(a.Classes, b.Classes) && slices.Equal(a.Path, b.Path) && a.Index == b.Index
	})
}

// linkChunk hard-links all files of a decoded chunk, including its checksums, from srcDir into dstDir. If linking
// fails, it moves the directory instead.
func linkChunk(srcDir, dstDir string) error {
	temp, err := atomicdir.New(dstDir)
	if err != nil {
		return err
	}
	defer temp.Remove() // no-op after Rename
	temp.Volatile = true
	for _, file := range cachedir.ChunkFiles(srcDir) {
		if name := filepath.Base(file); name != ".lock" && os.Link(file, slashpath.Join(temp.Name, name)) != nil {
			return disk.Rename(srcDir, dstDir)
		}
	}
	return temp.Rename(dstDir)
}

// protectNewestEntry keeps the cache entry related[0], if any, from being evicted as a whole until release is called.
// limit is the cache size limit.
func protectNewestEntry(related []string, limit int64) (release func()) {
	if len(related) > 0 {
		if account, err := cachedir.OpenAccount(related[0], limit); err == nil {
			return account.Close
		}
	}
	return func() {}
}
