package cache

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// OpenIndex is like Open, but takes the file list, schema and row counts from index x instead of scanning the files.
func OpenIndex(ctx context.Context, path string, x *index.Index, opts Options) (mapped.Reader, error) {
	return openProtected(opts, func(opts Options) (mapped.Reader, error) {
		d, err := newIndexedDataset(ctx, path, x, opts)
		if err != nil {
			return nil, err
		}
		d.useWiderEntry()
		if err := d.load(d.ctx); err != nil {
			return nil, err
		}
		return d.openTable(d.ctx, opts)
	})
}

func newIndexedDataset(ctx context.Context, path string, x *index.Index, opts Options) (*dataset, error) {
	whole := opts.Read.WholeColumns()
	view := ViewOf(x, whole)

	if opts.SkipBad > 0 {
		opts.mode.Skip = newSkipFunc(opts)
	}
	opts.Format = opts.FormatOptions(all.Lookup(x.Format))
	if opts.Format.FileNames {
		view.Columns = format.WithFileName(view.Columns)
	}
	d, err := newDataset(ctx, input{path: path, format: all.Lookup(x.Format), index: x}, opts, view.Plan)
	if err != nil {
		return nil, err
	}
	d.view = view
	d.meta.Groups = x.Groups
	d.meta.Shards = view.Shards
	d.meta.Bytes = sum(view.Parts.Bytes)
	d.meta.Units = view.Units
	if view.Units == nil {
		d.meta.Units = view.Shards
	}
	d.setChunksFromIndex()
	d.salt = scanlog.Key(d.variantKey, stabletext.Sprintf("%#v", x.Groups.Shared))
	if x.Groups.All || x.Files.NumSiblings > 0 { // it is unknown which files a chunk depends on
		d.salt += x.Sum
	}
	return d, nil
}

// ViewOf returns the schema and row counts from index x for reading the columns selected by whole unflattened, and
// all other columns flattened.
func ViewOf(x *index.Index, whole ipcfile.Whole) index.View {
	if x.Whole == nil || !whole.All && len(whole.Only) == 0 {
		return x.Flat
	}
	view := *x.Whole
	view.Columns = nil
	top := map[string]bool{}
	for _, c := range x.Whole.Columns {
		top[c.Name] = true
	}
	for _, c := range x.Whole.Columns {
		if whole.Keeps(c.Name) {
			view.Columns = append(view.Columns, c)
			continue
		}
		for _, flat := range x.Flat.Columns {
			if flat.Name == c.Name || !top[flat.Name] && strings.HasPrefix(flat.Name, c.Name+".") {
				view.Columns, view.Plan = append(view.Columns, flat), cmp.Or(view.Plan, x.Flat.Plan)
			}
		}
	}
	return view
}

// tinyChunkBytes is the size limit for combining small parts of one shard into a single chunk.
const tinyChunkBytes = 256 << 10

// partAddresses returns the address of every part listed in the dataset's index.
func (d *dataset) partAddresses() []partAddress {
	all := make([]partAddress, len(d.view.Parts.Groups))
	for i, group := range d.view.Parts.Groups {
		all[i].Group = group
		if i > 0 && all[i-1].Group == group {
			all[i].Nth = all[i-1].Nth + 1
		}
	}
	return all
}

// setChunksFromIndex groups the parts listed in the index into chunks. Most chunks are a single file or row group,
// even if a shard spans several, so that little data must be decoded for the first batch.
func (d *dataset) setChunksFromIndex() {
	m := d.view.Parts
	addresses := d.partAddresses()
	estimateBytes := decode.Estimator(format.FromStored(d.view.Columns), d.wanted)
	ranges := d.mergeIndexedRanges(d.joinIndexedParts())
	d.meta.Chunks = make([]chunkInfo, len(ranges))
	for i, r := range ranges {
		rows := sum(m.Rows[r.first:r.end])
		p := newChunk(d.groupName(m.Groups[r.first]), r)
		p.First = addresses[r.first]
		p.Last = addresses[r.end-1]
		p.Rows[0] = rows
		p.Bytes = estimateBytes(rows, sum(m.Bytes[r.first:r.end]))
		if d.folder != nil {
			p.Bytes = min(p.Bytes, 256*int64(rows))
		}
		d.meta.Chunks[i] = p
	}
}

// joinIndexedParts groups the tiny parts of each shard into ranges, and on a bucket mount the parts of each file.
func (d *dataset) joinIndexedParts() (ranges []partRange) {
	m, shards := d.view.Parts, d.view.Shards
	joinsParts := d.shouldJoinParts(len(m.Rows), d.meta.Bytes)
	rowsLeft := 0 // rows remaining in the current shard
	for r := (partRange{}); r.first < len(m.Rows); r.first = r.end {
		for ; rowsLeft <= 0 && len(shards) > 0; shards = shards[1:] {
			rowsLeft += shards[0]
		}
		rows, bytes := m.Rows[r.first], m.Bytes[r.first]
		fits := func(i int) bool {
			if joinsParts && m.Groups[i] == m.Groups[r.first] {
				return bytes+m.Bytes[i] <= maxBucketChunkBytes
			}
			return rows < rowsLeft && bytes+m.Bytes[i] <= tinyChunkBytes && !d.format.Refs
		}
		for r.end++; r.end < len(m.Rows) && fits(r.end); r.end++ {
			rows, bytes = rows+m.Rows[r.end], bytes+m.Bytes[r.end]
		}
		ranges, rowsLeft = append(ranges, r), rowsLeft-rows
	}
	return ranges
}

// runFromIndex fills in the schema and metadata from the index instead of scanning the files. It reads rows only to
// find category names that the index does not list.
func (s *scan) runFromIndex(ctx context.Context) error {
	x, r := s.index, s.opts.Retype
	s.meta.Categories, r.Categories = maps.Clone(r.Categories), maps.Clone(r.Categories)
	maps.DeleteFunc(r.Categories, func(column string, names []string) bool {
		indexedNames, ok := x.Options.Categories[column]
		missing, filled := r.Missing[column]
		indexedMissing, filledInIndex := x.Options.Missing[column]
		if !ok || !slices.Equal(indexedNames, names) {
			return false
		}
		hasSameFillValue := filledInIndex && indexedMissing == missing
		return !filled || hasSameFillValue || slices.Contains(indexedNames, missing)
	})
	notes, warnings := note.Discard.Collect()
	if len(r.Categories) > 0 {
		for i, at := range s.partAddresses() {
			p := format.Part{Name: s.groupName(at.Group), Bytes: s.view.Parts.Bytes[i], Read: s.lazyReadFunc(at)}
			s.parts = append(s.parts, listedPart{p, at, s.indexKey(at, at)})
		}
		found, err := s.findCategories(ctx, notes, r)
		if err != nil {
			return err
		}
		maps.Copy(s.meta.Categories, found)
	}
	s.meta.Warnings = slices.Concat(x.Warnings, warnings())
	s.types = s.retyper().Columns(format.FromStored(s.view.Columns))
	return nil
}

// chunkKey returns the key that identifies the contents of chunk i across cache entries. For an indexed dataset, the
// key is computed on demand.
func (d *dataset) chunkKey(i int) string {
	p := d.meta.Chunks[i]
	if d.index == nil {
		return p.Key
	}
	key := scanlog.Key(d.indexKey(p.First, p.Last), strconv.Itoa(p.Rows[0]))
	if len(d.meta.Categories) > 0 { // other files may have changed the codes
		key = scanlog.Key(key, d.categoryKey())
	}
	return key
}

// indexKey returns a fingerprint of the parts from first to last, based on the file metadata in the index.
func (d *dataset) indexKey(first, last partAddress) string {
	v, texts := &d.index.Files, []string{d.salt, d.index.Files.Base, strconv.Itoa(first.Nth), strconv.Itoa(last.Nth)}
	for g := first.Group; g <= last.Group && !d.meta.Groups.All; g++ {
		for _, i := range d.meta.Groups.FileIndices(g, d.numFiles()) {
			texts = append(texts, v.Names[i], v.Versions[i], fmt.Sprint(v.Sizes[i], v.Depths[i]))
			if len(v.Sums) > 0 {
				texts = append(texts, fmt.Sprint(v.Sums[i]))
			}
		}
	}
	return scanlog.Key(texts...)
}

// referencedFile returns the source file in which the chunk's large values may be read in place, or nil if there is
// none.
func (d *dataset) referencedFile(chunk chunkInfo) (*source.File, error) {
	refersToIndexedFile := d.index != nil && d.format.Refs && !d.isRemote()
	if !refersToIndexedFile || sum(chunk.Rows) == 0 {
		return chunk.File, nil
	}
	ctx := context.WithoutCancel(d.ctx)
	files, err := d.groupFiles(ctx, chunk.First.Group)
	if err != nil {
		return nil, err
	}
	f, err := source.Revalidate(ctx, files[0])
	return &f, err
}

// IndexedParts returns the parts listed in index x, and the context to use for reading them. A part's Read function
// returns an error if the data no longer matches the index.
func IndexedParts(ctx context.Context, path string, x *index.Index, opts Options) (context.Context, []format.Part, error) {
	opts.Read, opts.CopyFiles = mapped.Options{}, true
	d, err := newIndexedDataset(ctx, path, x, opts)
	if err != nil {
		return nil, nil, err
	}
	d.opts.Format.Refs = false
	types := format.FromStored(d.view.Columns)
	for i, c := range types {
		if _, ok := x.Options.Categories[c.Name]; ok {
			types[i] = retype.AsText(c)
		}
	}
	var parts []format.Part
	for i, at := range d.partAddresses() {
		p := format.Part{Name: d.groupName(at.Group), Rows: d.view.Parts.Rows[i], Bytes: d.view.Parts.Bytes[i]}
		p.Read = func(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
			opened, err := d.partsBetween(ctx, at, at)
			if err != nil {
				return err
			}
			rows := 0
			err = decode.Parts(opened).WithTypes(types)[0].Read(ctx, notes, func(columns []format.Column) error {
				rows += columns[0].Rows
				return write(columns)
			})
			if err == nil && rows != p.Rows {
				err = d.fileChangedError(p.Name, fmt.Sprintf("found %d rows instead of %d", rows, p.Rows))
			}
			return err
		}
		parts = append(parts, p)
	}
	return d.ctx, parts, nil
}
