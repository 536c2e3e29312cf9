package cache

import (
	"context"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/encoding/stablejson"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
)

// dataset is a dataset that must be decoded before use, because it is not stored in local Arrow files. Each chunk is
// decoded once, into a cache entry with this layout:
//
//	about.json        metadata, including the row count of each chunk
//	notes.log         the scan log, with the results of scanning each source file
//	columns/          an empty table that records the schema
//	00000/shards/     the shard files of part 0
//	00001-9/shards/   the shard files of the next 9 parts, which are small
//
// Each shards directory has a separate parent, because its writer lists all sibling directories.
//
// Processes that decode a dataset concurrently share the work. Each directory appears atomically, and may be deleted
// at any time. Its checksums are verified before it is opened.
type dataset struct {
	input
	ctx         context.Context // context used for decoding
	opts        Options
	dir         string
	meta        metadata
	wanted      format.Wanted   // columns stored in the cached shards; nil means all
	columnTypes []format.Column // set by openTable, since the cache entry may be removed later

	root     string // root directory of the cache
	identity string // hash of the options and the source directory; see Identity
	// optionsKey is like identity, but also covers the cache version. It excludes options that often have no effect
	// on the rows: flattening, image names, and SkipBad unless skipsBeforeCounting is true.
	optionsKey  string
	variantKey  string // hash of optionsKey and the flattening and image name options, plus a version suffix
	listingHash string // hash of the source file listing
	groupCache  fileGroupCache
	retyper     func() retype.Retyper
	categoryKey func() string // returns a hash of meta.Categories
	view        index.View    // schema and row counts from the index, if there is one
	salt        string        // mixed into the chunk keys if there is an index

	report        func(progress.Report)
	notes         note.Sink      // opts.Notes, without repetitions
	createEntry   func() error   // creates dir and records the source path in it
	folder        *source.Folder // set if the dataset is a folder whose files are read in place
	sawNested     atomic.Bool    // whether a JSON object or null was seen; see format.Mode.Nested
	corruptChunks sync.Map       // maps the index of a corrupt chunk to its error, until the chunk is rebuilt
}

// Names of the files in a cache entry.
const (
	metadataName = "about.json"
	logName      = "notes.log"
)

// metadata describes a cache entry. It is stored in the entry's about.json.
type metadata struct {
	Source     string        `json:"source"`
	OptionsKey string        `json:"clan"`
	VariantKey string        `json:"family"`
	Listing    string        `json:"listing"`
	Choice     string        `json:"choice"`
	Wanted     format.Wanted `json:"wanted,omitempty"`
	// Warnings holds the warnings from opening the files, and any header mismatches found while counting rows.
	// Warnings from decoding are stored with each chunk instead.
	Warnings []note.Note `json:"warnings,omitempty"`
	// Doubts holds the doubts that arose from comparing the contents of all files.
	Doubts []note.Doubt `json:"doubts,omitempty"`
	// Categories maps each categorical column to its category names.
	Categories map[string][]string `json:"categories,omitempty"`
	// Counted is true if the files had to be read to count their rows. Programs read these datasets in random order
	// even if they exceed the cache size limit, so a small cache causes a warning instead of an error.
	Counted bool `json:"counted,omitempty"`
	// Flat is true if flattening nested values has no effect on this data, so the entry can be used for every
	// VariantKey with the same OptionsKey.
	Flat bool `json:"flat,omitempty"`
	// Skips is true if skipping bad rows was enabled, and Bad is the number of rows skipped. Clean is true if the
	// data has no errors, so the entry is valid whether or not skipping is enabled.
	Skips bool `json:"skips,omitempty"`
	Bad   int  `json:"bad,omitempty"`
	Clean bool `json:"clean,omitempty"`
	partitioning
}

// partitioning describes how a dataset's rows are divided into chunks and shards. It is left empty in about.json if
// it can be derived from an index.
type partitioning struct {
	Groups format.Groups `json:"groups"`
	Chunks []chunkInfo   `json:"parts"`
	Shards []int         `json:"shards"` // row count of each shard; shard and chunk boundaries may differ
	Units  []int         `json:"units"`  // row count of each unit; see shards.Table.Units
	Bytes  int64         `json:"bytes"`  // decoded size, including all columns
	Layout *layout       `json:"layout,omitempty"`
}

// chunkInfo describes a chunk: a range of rows that is decoded, stored and evicted together.
type chunkInfo struct {
	Name  string `json:"name"` // name used in error messages
	Dir   string `json:"dir"`
	Rows  []int  `json:"rows"`            // row count of each shard file in the chunk
	Bytes int64  `json:"bytes"`           // size on disk; estimated until the chunk is decoded
	Input int64  `json:"input,omitempty"` // bytes read from the source files, or 0 if unknown
	// File is the source file in which large values are read in place, or nil. See format.Ref.
	File  *source.File `json:"file,omitempty"`
	First partAddress  `json:"first"` // first part in the chunk
	Last  partAddress  `json:"last"`
	Key   string       `json:"key"` // identifies the same rows across cache entries
}

// newDataset computes the cache keys and the cache entry path for the input files. The caller must call load before
// using the result.
func newDataset(ctx context.Context, in input, opts Options, plan *format.Plan) (_ *dataset, err error) {
	d := &dataset{input: in, ctx: ctx, opts: opts, wanted: opts.Format.Wanted, report: opts.Progress, notes: note.Limit(opts.Notes)}
	d.opts.mode = format.Mode{Whole: opts.Read.WholeColumns(), Nested: &d.sawNested, Plan: plan, Skip: opts.mode.Skip}
	d.opts.mode.Categories = slices.Collect(maps.Keys(opts.Retype.Categories))
	if d.root, err = cachedir.Root(opts.Dir); err != nil {
		return nil, err
	}
	listed, sourceDir := in.files, cachedir.Absolute(in.sourceDir())
	if in.index != nil { // key by the index's location, so that it cannot claim the cached rows of another directory
		listed, sourceDir = []source.File{in.index.File}, "index "+cachedir.Absolute(dirOf(in.index.File.Name))
	}
	var local []string
	if d.listingHash, local, err = source.Digest(listed); err == nil {
		err = d.chooseRefs(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	} else if in.index != nil {
		d.listingHash = in.index.Sum
	} else if d.folder != nil {
		local = local[:min(len(local), 8)] // recording every name could take more disk space than the rows
	}
	whole := opts.Read.WholeColumns()
	wholeHasNoEffect := opts.Read.Whole && in.format.IsFlat(in.files)
	indexHasWholeView := in.index != nil && in.index.Whole != nil
	if wholeHasNoEffect && !indexHasWholeView {
		whole = ipcfile.Whole{}
	}
	d.identity = identityOf(in.format.Name, d.opts, whole, plan, sourceDir)
	planJSON, _ := stablejson.Marshal(plan) // includes the plan's warnings, because the entry stores them
	variant := stabletext.Sprintf("%#v", whole)
	if in.hasFlatIndex() {
		variant = stabletext.Sprintf("%#v", ipcfile.Whole{})
	} else if opts.Format.ImageNames {
		variant += " with image names"
	}
	shared := d.opts
	shared.Format.ImageNames = false
	if !d.skipsBeforeCounting() {
		shared.SkipBad = 0
	}
	companions, err := in.companionFingerprint(ctx)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	d.optionsKey = scanlog.Key(fmt.Sprint(cachedir.Version), identityOf(in.format.Name, shared, ipcfile.Whole{}, plan, sourceDir),
		string(planJSON)+companions+opts.Run+opts.Format.Choice.CacheKey(in.format))
	if required := opts.Format.Required; required != nil {
		d.optionsKey = scanlog.Key(d.optionsKey, format.Wanted(required).String())
	}
	d.variantKey = scanlog.Key(d.optionsKey, variant) + versionSuffix(entryVersion(in.format))
	d.dir = d.entryDir(d.wanted, d.skipsBadRows())
	absolute := cachedir.Absolute(in.path)
	d.createEntry = func() error { return cachedir.Record(d.dir, absolute, d.listingHash, local) }
	d.retyper = sync.OnceValue(func() retype.Retyper { return retype.New(opts.Retype, d.meta.Categories) })
	d.categoryKey = sync.OnceValue(func() string { return scanlog.Key(stabletext.Sprintf("%q", d.meta.Categories)) })
	return d, nil
}

// hasFlatIndex reports whether the dataset's index proves that flattening and image names have no effect (see
// format.Part.Flat). That is the case for Arrow or Parquet data with no image columns, if the index has no separate
// schema for unflattened values.
func (in input) hasFlatIndex() bool {
	isImage := func(c format.Stored) bool { return c.Kind == ipcfile.Image }
	return in.index != nil && in.index.Whole == nil && in.format.RichTypes && !slices.ContainsFunc(in.index.Flat.Columns, isImage)
}

// chooseRefs decides whether the cache stores large values as references into the source files, instead of copying
// them. It sets d.opts.Format.Refs and d.folder accordingly.
func (d *dataset) chooseRefs(ctx context.Context) (err error) {
	refs, files := &d.opts.Format.Refs, d.files
	switch {
	case !d.format.Folder:
		*refs = d.format.Refs && d.numFiles() <= mapped.MaxFiles()/2 // each source file is mapped in addition to its shard
	case d.opts.indexScan != nil: // avoid reading the images while building an index
		*refs = true
	case d.opts.CopyFiles:
		*refs = false
	case d.index != nil:
		*refs = !d.isRemote() && d.sourceDir() == d.index.Files.Base // a copied dataset has different modification times
		if *refs {
			files, err = d.index.Located.Files(ctx, d.index.Groups.FileIndices(0, d.numFiles()))
		}
	default:
		*refs = !slices.ContainsFunc(files, func(f source.File) bool { return source.IsRemote(f.Name) })
	}
	if *refs && d.format.Folder {
		d.folder = source.NewFolder(files)
	}
	return err
}

// skipsBadRows reports whether decoding may skip bad rows.
func (d *dataset) skipsBadRows() bool { return d.opts.SkipBad > 0 && !d.format.Footers }

// skipsBeforeCounting reports whether bad rows may be skipped without being recorded in any chunkCount. That can
// happen when using an index, reading an image folder's metadata, or searching for category names.
func (d *dataset) skipsBeforeCounting() bool {
	if !d.skipsBadRows() {
		return false
	}
	mayHoldMetadata := func(f source.File) bool {
		return strings.Contains(f.Name, "metadata.") || format.HasSuffix(f.Name, []string{".zip"})
	}
	return d.index != nil || len(d.opts.Retype.Categories) > 0 || d.format.Folder && slices.ContainsFunc(d.files, mayHoldMetadata)
}

// entryDir returns the path of the cache entry that stores the wanted columns. skipsBadRows selects the entry that is
// written when bad rows are skipped.
func (d *dataset) entryDir(wanted format.Wanted, skipsBadRows bool) string {
	entryKey := scanlog.Key(d.variantKey, d.listingHash, wanted.String(), strconv.FormatBool(skipsBadRows))
	return slashpath.Join(d.root, d.format.Name+"-"+d.optionsKey[:optionsDigits]+entryKey[:cachedir.SuffixDigits])
}

// selectionKey returns a hash of the path, split and configuration that the user requested. A new cache entry can
// replace an older one with the same key.
func (d *dataset) selectionKey() string {
	return scanlog.Key(cachedir.Absolute(d.path), d.opts.Split, d.opts.Config)
}

// dirOf returns a path or URL without its last element.
func dirOf(name string) string {
	dir, _ := filepath.Split(name)
	return strings.TrimSuffix(dir, "/")
}

// loadMetadata reads the cache entry's about.json into d.meta. It returns an error if that file or the stored schema
// is corrupt or missing, for example because another process has deleted it.
func (d *dataset) loadMetadata(ctx context.Context) error {
	a, err := readMetadata(d.dir)
	if err != nil {
		return err
	}
	if a.VariantKey != d.variantKey || a.Listing != d.listingHash {
		return fs.ErrNotExist
	}
	if d.index == nil && a.Layout == nil { // a missing layout can be rebuilt from the scan log
		return fs.ErrNotExist
	}
	if err := cachedir.Check(ctx, d.columnsDir()); err != nil {
		return err
	} else if d.index != nil {
		a.partitioning = d.meta.partitioning
	}
	d.meta = a
	cachedir.Touch(d.dir)
	return nil
}

// buildEntry determines the schema and the row count of each chunk, and writes them to the cache entry. It reuses
// scan results and decoded chunks from other entries for the same source directory.
func (d *dataset) buildEntry(ctx context.Context, account *cachedir.Account) error {
	if err := d.createEntry(); err != nil {
		return err
	}
	related := d.relatedEntries()
	var relatedLogs []string
	for _, dir := range slices.Backward(related) {
		relatedLogs = append(relatedLogs, slashpath.Join(dir, logName))
	}
	scanLog, err := scanlog.Open(slashpath.Join(d.dir, logName), relatedLogs...)
	if err != nil {
		return err
	}
	defer scanLog.Close() // errors are ignored, because the log is only an optimization
	s, release := &scan{dataset: d, log: scanLog, account: account}, func() {}
	s.onReuse = sync.OnceFunc(func() { release = protectNewestEntry(related, d.opts.Size) })
	d.meta.Source = d.path
	d.meta.OptionsKey = d.optionsKey
	d.meta.VariantKey = d.variantKey
	d.meta.Skips = d.skipsBadRows()
	d.meta.Listing = d.listingHash
	d.meta.Choice = d.selectionKey()
	d.meta.Wanted = d.wanted
	if d.index != nil {
		err = s.runFromIndex(ctx)
	} else {
		err = s.run(ctx)
	}
	release()
	if err != nil {
		return err
	}
	for _, dir := range s.linkUnchangedChunks(related) {
		account.Retire(dir)
	}
	account.InvalidateUsage()
	return d.writeMetadata(ctx, s.types)
}

// writeMetadata writes the schema and about.json to the cache entry.
func (d *dataset) writeMetadata(ctx context.Context, types []format.Column) error {
	if err := d.createEntry(); err != nil {
		return err
	}
	if _, err := os.Lstat(d.columnsDir()); err == nil {
		if err = cachedir.Check(ctx, d.columnsDir()); err != nil {
			err = d.discard(ctx, d.columnsDir(), err)
		}
		if err != nil {
			return err
		}
	}
	empty := format.Part{Read: func(context.Context, note.Sink, func([]format.Column) error) error { return nil }}
	if err := (&decode.Decoder{Dir: d.columnsDir(), Types: types, Wanted: d.wanted}).Run(ctx, empty, new(atomic.Int64)); err != nil {
		return err
	}
	a := d.meta
	if d.index != nil {
		a.partitioning = partitioning{}
	}
	return cachedir.WriteJSON(d.metadataFile(), a)
}

func (d *dataset) chunkDir(i int) string { return slashpath.Join(d.dir, d.meta.Chunks[i].Dir) }
func (d *dataset) metadataFile() string  { return slashpath.Join(d.dir, metadataName) }
func (d *dataset) columnsDir() string    { return slashpath.Join(d.dir, "columns") }

// open memory-maps the given chunks, which must already be decoded, as a single table.
func (d *dataset) open(chunks []chunkInfo, opts mapped.Options) (*mapped.Table, error) {
	files := mapped.Files{
		Indexes:   manifest.NewSet(),
		Originals: map[string]source.File{},
		Folder:    d.folder,
		Prepare:   attachColumnNames,
		Check:     d.checkShardColumns,
	}
	for _, p := range chunks {
		dir := slashpath.Join(d.dir, p.Dir)
		warnings, err := decode.ReadWarnings(dir)
		if err != nil {
			return nil, err
		}
		d.notes.Add(warnings...)
		if file, err := d.referencedFile(p); err != nil {
			i := slices.IndexFunc(d.meta.Chunks, func(other chunkInfo) bool { return other.Dir == p.Dir })
			return nil, fmt.Errorf("shards: %w", d.wrapIfLost(context.WithoutCancel(d.ctx), i, err))
		} else if file != nil {
			files.Originals[dir] = *file
		}
		written, err := manifest.Read(dir)
		if err != nil {
			return nil, err
		}
		files.Indexes.ByDir[dir] = written
		for k := range written.Shards {
			files.Names = append(files.Names, slashpath.Join(dir, mapped.ShardName(k)))
		}
	}
	opts.Notes = d.notes
	return mapped.Open(d.ctx, files, opts)
}

// shardRows returns the number of rows in each shard.
func (d *dataset) shardRows() []int { return slices.Clone(d.meta.Shards) }

// Rows implements mapped.Reader.
func (c completeTable) Rows() []int { return c.dataset.shardRows() }

// cacheBytes returns the estimated disk space needed to cache all chunks.
func (d *dataset) cacheBytes() (n int64) {
	for _, p := range d.meta.Chunks {
		n += p.Bytes
	}
	return n
}

// totalBytes returns the decoded size of all columns, plus the size of the source files whose values are read in
// place.
func (d *dataset) totalBytes() int64 {
	n := d.meta.Bytes
	for _, p := range d.meta.Chunks {
		if p.File != nil {
			n += p.File.Size
		}
	}
	return n
}
