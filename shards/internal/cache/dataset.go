package cache

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/index"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
	"github.com/shardfeed/shardfeed/shards/internal/retype"
	"github.com/shardfeed/shardfeed/shards/internal/scanlog"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// dataset is a data set that isn't in Arrow files of this machine. Its chunks are decoded
// into shards once, in a directory of the cache:
//
//	about.json        the rows of each chunk
//	notes.log         what is known of each file
//	columns/          a table without rows, which has the columns
//	00000/shards/     the shards of part 0, alone since their writer looks at all names beside them
//	00001-9/shards/   those of the next 9, which are small
//
// Several processes may decode a data set at the same time. They share the work. Every
// directory appears when it is complete, and may vanish at any time. Its seal is checked before
// it is opened.
type dataset struct {
	input
	ctx    context.Context // for decoding
	opts   Options
	dir    string
	meta   metadata
	wanted format.Wanted // the columns that its shards have

	root     string // of the cache
	identity string // a hash of the options and of the directory of the files: see Identity
	// optionsKey is like identity, for this version of the cache. It leaves out the options that
	// often change no rows: whole values, image names, and SkipBad unless that affects the counts.
	optionsKey string
	variantKey string // a hash of optionsKey and the whole values, followed by the versionSuffix
	listing    string // a hash of the files
	opened     openedGroups
	retyper    func() retype.Retyper
	view       index.View // set only if there is an index
	salt       string     // goes into the keys of the chunks, if there is an index

	report      func(progress.Report)
	warn        func(messages []string)
	createEntry func() error   // creates dir, and records the source there
	folder      *source.Folder // nil unless its files are read in place
	nested      atomic.Bool    // see format.Mode.Nested
	damaged     sync.Map       // the error of each chunk that was found damaged, until it is decoded again
}

// The files of an entry.
const (
	metadataName = "about.json"
	logName      = "notes.log"
)

// metadata is the content of about.json.
type metadata struct {
	Source     string        `json:"source"`
	OptionsKey string        `json:"clan"`
	VariantKey string        `json:"family"`
	Listing    string        `json:"listing"`
	Choice     string        `json:"choice"`
	Wanted     format.Wanted `json:"wanted,omitempty"`
	// Warnings are those of format.Format.Open, and the mismatches that counting found. Each chunk stores its own.
	Warnings []string `json:"warnings,omitempty"`
	// Categories has the names that Retype has found, by column.
	Categories map[string][]string `json:"categories,omitempty"`
	// Counted says that rows had to be counted. Programs read such data in any order even if it exceeds the
	// budget, so a small cache gets a warning instead of an error.
	Counted bool `json:"counted,omitempty"`
	// Flat says that whole values change nothing, so the entry serves all variants with its OptionsKey.
	Flat bool `json:"flat,omitempty"`
	// Skips says that Bad rows were left out, as far as there are any. Clean says that the entry
	// is the same with and without that.
	Skips bool `json:"skips,omitempty"`
	Bad   int  `json:"bad,omitempty"`
	Clean bool `json:"clean,omitempty"`
	division
}

// division says how the rows are divided into chunks and shards. about.json leaves it out if an index
// has it.
type division struct {
	Groups format.Groups `json:"groups"`
	Chunks []chunkInfo   `json:"parts"`
	Shards []int         `json:"shards"` // the rows of each; shard and chunk boundaries may differ
	Units  []int         `json:"units"`  // see shards.Table.Units
	Bytes  int64         `json:"bytes"`  // of all columns, decoded
	Layout *layout       `json:"layout,omitempty"`
}

type chunkInfo struct {
	Name  string `json:"name"` // for errors
	Dir   string `json:"dir"`
	Rows  []int  `json:"rows"`            // of each of its files
	Bytes int64  `json:"bytes"`           // on disk; an estimate before it is decoded
	Input int64  `json:"input,omitempty"` // bytes that are read for it, if that is known
	// File may have the rows of some columns: see format.Ref.
	File  *source.File `json:"file,omitempty"`
	First partAddress  `json:"first"` // of its parts
	Last  partAddress  `json:"last"`
	Key   string       `json:"key"` // is the same in each entry that has these rows
}

// newDataset returns the data set of some files. Call load next.
func newDataset(ctx context.Context, in input, opts Options, plan *format.Plan) (_ *dataset, err error) {
	d := &dataset{input: in, ctx: ctx, opts: opts, wanted: opts.Format.Wanted, report: opts.Progress, warn: LimitWarnings(opts.Warn)}
	d.opts.mode = format.Mode{Whole: opts.Read.WholeColumns(), Nested: &d.nested, Plan: plan, Skip: opts.mode.Skip}
	if d.root, err = cachedir.Root(opts.Dir); err != nil {
		return nil, err
	}
	listed, where := in.files, cachedir.Absolute(in.where())
	if in.index != nil { // an index never gets cached rows of other directories, even if it claims them
		listed, where = []source.File{in.index.File}, "index "+cachedir.Absolute(dirOf(in.index.File.Name))
	}
	var local []string
	if d.listing, local, err = source.Digest(listed); err == nil {
		err = d.chooseRefs(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	} else if in.index != nil {
		d.listing = in.index.Sum
	} else if d.folder != nil {
		local = local[:min(len(local), 8)] // more names could take more room than the rows
	}
	whole := opts.Read.WholeColumns()
	if opts.Read.Whole && in.format.IsFlat(in.files) && (in.index == nil || in.index.Whole == nil) {
		whole = ipcfile.Whole{}
	}
	d.identity = identityOf(in.format.Name, d.opts, whole, plan, where)
	planned, _ := json.Marshal(plan) // with its notes, which the entry stores
	variant := fmt.Sprintf("%#v", whole)
	if in.hasFlatIndex() {
		variant = fmt.Sprintf("%#v", ipcfile.Whole{})
	} else if opts.Format.ImageNames {
		variant += " with image names"
	}
	shared := d.opts
	shared.Format.ImageNames = false
	if !d.skipsBeforeCounting() {
		shared.SkipBad = 0
	}
	companions, err := in.companions(ctx)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	d.optionsKey = scanlog.Key(fmt.Sprint(cachedir.Version), identityOf(in.format.Name, shared, ipcfile.Whole{}, plan, where), string(planned)+companions)
	if required := opts.Format.Required; required != nil {
		d.optionsKey = scanlog.Key(d.optionsKey, format.Wanted(required).String())
	}
	d.variantKey = scanlog.Key(d.optionsKey, variant) + versionSuffix(entryVersion(in.format))
	d.dir = d.entry(d.wanted, d.skips())
	absolute := cachedir.Absolute(in.path)
	d.createEntry = func() error { return cachedir.Record(d.dir, absolute, d.listing, local) }
	d.retyper = sync.OnceValue(func() retype.Retyper { return retype.New(opts.Retype, d.meta.Categories) })
	return d, nil
}

// hasFlatIndex reports whether an index shows that all parts are format.Part.Flat. Whole values would change
// the kind of a column of Arrow or Parquet, unless it has images.
func (in input) hasFlatIndex() bool {
	isImage := func(c format.Stored) bool { return c.Kind == ipcfile.Image }
	return in.index != nil && in.index.Whole == nil && in.format.RichTypes && !slices.ContainsFunc(in.index.Flat.Columns, isImage)
}

// chooseRefs decides whether large values stay in their files.
func (d *dataset) chooseRefs(ctx context.Context) (err error) {
	refs, files := &d.opts.Format.Refs, d.files
	switch {
	case !d.format.Folder:
		*refs = d.format.Refs && d.len() <= mapped.MaxFiles()/2 // they are mapped beside their shards
	case d.opts.survey != nil: // so that it reads no image
		*refs = true
	case d.opts.CopyFiles:
		*refs = false
	case d.index != nil:
		if *refs = !d.remote() && d.where() == d.index.Files.Base; *refs { // copies have other times
			files, err = d.index.Located.Files(ctx, d.index.Groups.Of(0, d.len()))
		}
	default:
		*refs = !slices.ContainsFunc(files, func(f source.File) bool { return source.IsRemote(f.Name) })
	}
	if *refs && d.format.Folder {
		d.folder = source.NewFolder(files)
	}
	return err
}

// skips reports whether decoding may leave out bad rows.
func (d *dataset) skips() bool { return d.opts.SkipBad > 0 && !d.format.Footers }

// skipsBeforeCounting reports whether rows may be left out that no count has: those of an index, of
// the metadata of a folder, and of the search for categories.
func (d *dataset) skipsBeforeCounting() bool {
	if !d.skips() {
		return false
	}
	mayDescribe := func(f source.File) bool {
		return strings.Contains(f.Name, "metadata.") || format.HasSuffix(f.Name, []string{".zip"})
	}
	return d.index != nil || len(d.opts.Retype.Categories) > 0 || d.format.Folder && slices.ContainsFunc(d.files, mayDescribe)
}

// entry returns the directory for some columns of the data set, with or without its bad rows.
func (d *dataset) entry(wanted format.Wanted, skips bool) string {
	own := scanlog.Key(d.variantKey, d.listing, wanted.String(), strconv.FormatBool(skips))
	return filepath.Join(d.root, d.format.Name+"-"+d.optionsKey[:optionsDigits]+own[:cachedir.OwnDigits])
}

// choice is what the user has asked for. A newer entry with the same replaces an older one.
func (d *dataset) choice() string {
	return scanlog.Key(cachedir.Absolute(d.path), d.opts.Split, d.opts.Config)
}

// dirOf returns a path or URL without its last element.
func dirOf(name string) string {
	dir, _ := filepath.Split(name)
	return strings.TrimSuffix(dir, "/")
}

// read reads about.json. It fails if that or the columns are damaged or missing: another process
// may have removed some.
func (d *dataset) read(ctx context.Context) error {
	a, err := readMetadata(d.dir)
	if err != nil {
		return err
	}
	if a.VariantKey != d.variantKey || a.Listing != d.listing {
		return fs.ErrNotExist
	}
	if d.index == nil && a.Layout == nil { // an earlier version has written it, and its notes tell the layout
		return fs.ErrNotExist
	}
	if err := cachedir.Check(ctx, d.columnsDir()); err != nil {
		return err
	} else if d.index != nil {
		a.division = d.meta.division
	}
	d.meta = a
	cachedir.Touch(d.dir)
	return nil
}

// prepare finds the columns and the rows of each chunk, and writes them to the cache. It takes
// what it can from related entries.
func (d *dataset) prepare(ctx context.Context, account *cachedir.Account) error {
	if err := d.createEntry(); err != nil {
		return err
	}
	related := d.relatedEntries()
	var known []string
	for _, dir := range slices.Backward(related) {
		known = append(known, filepath.Join(dir, logName))
	}
	notes, err := scanlog.Open(filepath.Join(d.dir, logName), known...)
	if err != nil {
		return err
	}
	defer notes.Close() // they only save time
	s, release := &scan{dataset: d, log: notes, account: account}, func() {}
	s.reuses = sync.OnceFunc(func() { release = protect(related, d.opts.Size) })
	d.meta.Source = d.path
	d.meta.OptionsKey = d.optionsKey
	d.meta.VariantKey = d.variantKey
	d.meta.Skips = d.skips()
	d.meta.Listing = d.listing
	d.meta.Choice = d.choice()
	d.meta.Wanted = d.wanted
	if d.index != nil {
		err = s.fromIndex(ctx)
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
	account.Recount()
	return d.describe(ctx, s.types)
}

// describe writes the columns and about.json.
func (d *dataset) describe(ctx context.Context, types []format.Column) error {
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
	empty := format.Part{Read: func(context.Context, func([]format.Column) error) error { return nil }}
	if err := (&decode.Decoder{Dir: d.columnsDir(), Types: types, Wanted: d.wanted}).Run(ctx, empty, new(atomic.Int64)); err != nil {
		return err
	}
	a := d.meta
	if d.index != nil {
		a.division = division{}
	}
	return cachedir.WriteJSON(d.metadataFile(), a)
}

func (d *dataset) chunkDir(i int) string { return filepath.Join(d.dir, d.meta.Chunks[i].Dir) }
func (d *dataset) metadataFile() string  { return filepath.Join(d.dir, metadataName) }
func (d *dataset) columnsDir() string    { return filepath.Join(d.dir, "columns") }

// open opens decoded chunks as one table.
func (d *dataset) open(parts []chunkInfo, opts mapped.Options) (*mapped.Table, error) {
	files := mapped.Files{Indexes: manifest.NewSet(), Originals: map[string]source.File{}, Folder: d.folder, Prepare: nameAll, Check: d.check}
	for _, p := range parts {
		dir := filepath.Join(d.dir, p.Dir)
		warnings, _ := decode.ReadWarnings(dir) // its seal was checked
		d.warn(warnings)
		if file, err := d.original(p); err != nil {
			i := slices.IndexFunc(d.meta.Chunks, func(other chunkInfo) bool { return other.Dir == p.Dir })
			return nil, fmt.Errorf("shards: %w", d.loss(context.WithoutCancel(d.ctx), i, err))
		} else if file != nil {
			files.Originals[dir] = *file
		}
		written, err := manifest.Read(dir)
		if err != nil {
			return nil, err
		}
		files.Indexes.ByDir[dir] = written
		for k := range written.Shards {
			files.Names = append(files.Names, filepath.Join(dir, mapped.ShardName(k)))
		}
	}
	opts.Warn = d.warn
	return mapped.Open(d.ctx, files, opts)
}

// rows returns the number of rows of each shard.
func (d *dataset) rows() []int { return slices.Clone(d.meta.Shards) }

// Rows implements mapped.Reader.
func (c completeTable) Rows() []int { return c.set.rows() }

// bytes returns about how many bytes all decoded chunks have.
func (d *dataset) bytes() (n int64) {
	for _, p := range d.meta.Chunks {
		n += p.Bytes
	}
	return n
}

// size returns the bytes of all columns, with those of the files that references refer to.
func (d *dataset) size() int64 {
	n := d.meta.Bytes
	for _, p := range d.meta.Chunks {
		if p.File != nil {
			n += p.File.Size
		}
	}
	return n
}
