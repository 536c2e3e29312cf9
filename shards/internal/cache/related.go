package cache

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// Entries are related if they come from the same directory with the same options. They may differ in
// their files, their chosen columns, their whole values or their bad rows. The name of an entry begins
// with digits of its optionsKey, so related entries are found without reading the others.

const (
	optionsDigits = 4
	// quickBytes is the size of files that are decoded so quickly that missing a related entry costs little.
	quickBytes = 16 << 20
)

// relatedEntries returns the directories of entries that may be related, the newest first.
func (d *dataset) relatedEntries() []string {
	var bytes int64
	for _, f := range d.files {
		bytes += f.Size
	}
	return cachedir.Related(d.dir, d.index != nil || bytes > quickBytes)
}

// readMetadata reads the about.json of an entry.
func readMetadata(dir string) (a metadata, err error) {
	err = cachedir.ReadJSON(filepath.Join(dir, metadataName), &a)
	return a, err
}

// useOtherEntry switches to a related entry that has the same rows, if that saves work.
func (d *dataset) useOtherEntry() {
	if _, err := os.Stat(d.metadataFile()); err != nil && d.index == nil && d.opts.survey == nil {
		d.useEquivalentEntry()
	}
	d.useWiderEntry()
}

// useEquivalentEntry switches to the entry of the same files that differs only in options without an effect.
func (d *dataset) useEquivalentEntry() {
	suffix := versionSuffix(entryVersion(d.format))
	for _, dir := range d.relatedEntries() {
		a, err := readMetadata(dir)
		if err != nil || a.OptionsKey != d.optionsKey || a.Listing != d.listing || !strings.HasSuffix(a.VariantKey, suffix) || len(a.VariantKey) != len(d.variantKey) {
			continue
		}
		// What the other entry has found of nesting and bad rows holds only for its columns.
		covers := a.Wanted == nil || d.wanted != nil && !slices.ContainsFunc(d.wanted, func(name string) bool { return !a.Wanted.Has(name) })
		if covers && (a.Flat || a.VariantKey == d.variantKey) && (a.Clean || a.Skips == d.skips()) {
			d.variantKey = a.VariantKey
			d.dir = d.entry(d.wanted, a.Skips)
			if _, err := os.Stat(d.metadataFile()); err == nil {
				return
			}
		}
	}
}

// useWiderEntry switches to a complete entry of the same files that has more columns, if there is one and
// this entry isn't complete.
func (d *dataset) useWiderEntry() {
	if d.wanted == nil {
		return
	}
	complete := func(dir string) (format.Wanted, bool) {
		a, err := readMetadata(dir)
		if d.index != nil {
			a.Chunks = d.meta.Chunks
		}
		return a.Wanted, err == nil && a.VariantKey == d.variantKey && a.Listing == d.listing && (a.Clean || a.Skips == d.skips()) &&
			!slices.ContainsFunc(d.wanted, func(name string) bool { return !a.Wanted.Has(name) }) && allChunks(dir, a.Chunks, cachedir.Exists)
	}
	for _, dir := range append([]string{d.entry(nil, d.skips())}, d.relatedEntries()...) {
		if wanted, ok := complete(dir); ok {
			if _, own := complete(d.dir); !own {
				d.dir = dir
				d.wanted = wanted
				d.opts.Format.Wanted = wanted
			}
			return
		}
	}
}

// linkUnchangedChunks links the chunks that related entries have decoded from the same files. It
// returns the entries that this one replaces, which include those of older versions of the format.
func (s *scan) linkUnchangedChunks(related []string) (replaced []string) {
	d := s.dataset
	var wanted map[string]int
	for _, dir := range related {
		a, err := readMetadata(dir)
		if err != nil && dir == d.entry(d.wanted, !d.skips()) { // its scan has ended at a bad row
			a, err = metadata{VariantKey: d.variantKey, Wanted: d.wanted, Skips: !d.skips(), Choice: d.choice()}, nil
		}
		if err == nil && d.supersedes(a.VariantKey) {
			replaced = append(replaced, dir)
		}
		if err != nil || a.VariantKey != d.variantKey || !slices.Equal(a.Wanted, d.wanted) {
			continue
		}
		if wanted == nil {
			wanted = map[string]int{}
			for i := range d.meta.Chunks {
				wanted[d.chunkKey(i)] = i
			}
		}
		entries, _ := os.ReadDir(dir) // what is missing is decoded
		before := len(wanted)
		for _, e := range entries {
			for _, name := range []string{"shards", "shards-again"} {
				from := filepath.Join(dir, e.Name(), name)
				key, _ := os.ReadFile(filepath.Join(from, decode.KeyFile))
				i, ok := wanted[string(key)]
				if ok && (a.Skips == d.skips() || s.isClean(i)) && hasTypes(from, s.types) && link(from, d.chunkDir(i)) == nil {
					delete(wanted, string(key))
				}
			}
		}
		if len(wanted) < before && a.Choice == d.choice() {
			replaced = append(replaced, dir)
		}
	}
	return replaced
}

func hasTypes(dir string, types []format.Column) bool {
	has, _ := decode.ReadColumns(dir) // then it has none
	return slices.EqualFunc(has, types, func(a, b format.Column) bool {
		return decode.SameType(&a, &b) && slices.Equal(a.Classes, b.Classes) && slices.Equal(a.Path, b.Path) && a.Index == b.Index
	})
}

// link gives the files of a decoded chunk a second name, with their seal. If there are no hard links, it moves them.
func link(from, to string) error {
	temp, err := atomicdir.New(to)
	if err != nil {
		return err
	}
	defer temp.Remove() // it is gone after Rename
	temp.Volatile = true
	for _, file := range cachedir.ChunkFiles(from) {
		if name := filepath.Base(file); name != ".lock" && os.Link(file, filepath.Join(temp.Name, name)) != nil {
			return os.Rename(from, to)
		}
	}
	return temp.Rename(to)
}

// protect keeps the newest of some entries from being evicted as a whole, until release is called.
func protect(related []string, limit int64) (release func()) {
	if len(related) > 0 {
		if account, err := cachedir.OpenAccount(related[0], limit); err == nil {
			return account.Close
		}
	}
	return func() {}
}
