package cache

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// input describes the source files of a dataset, either as a file listing or as an index.
type input struct {
	path   string // path or URL as specified by the user
	format *format.Format
	files  []source.File
	index  *index.Index

	hasJSON bool // whether the files may contain JSON; always false with an index
}

// newListedInput returns an input for a dataset that has a file listing instead of an index.
func newListedInput(path string, f *format.Format, files []source.File) input {
	return input{path: path, format: f, files: files, hasJSON: f.HasJSON(files)}
}

func (in input) numFiles() int {
	if in.index != nil {
		return in.index.NumListed()
	}
	return len(in.files)
}

// sourceDir returns the path or URL of the directory that contains the source files.
func (in input) sourceDir() string {
	if in.index != nil {
		return in.index.Located.Dir()
	}
	if f := in.files[0]; f.Root != f.Name {
		return f.Root
	}
	return dirOf(in.files[0].Name)
}

func (in input) isRemote() bool { return source.IsRemote(in.sourceDir()) }

// partAddress identifies a format.Part by the index of its file group (Group) and its index within that group (Nth).
type partAddress struct{ Group, Nth int }

// fileGroup holds source files that are opened together, and the parts that they contain.
type fileGroup struct {
	mu    sync.Mutex
	files []source.File // nil until the group is opened
	parts []format.Part
}

// fileGroupCache caches the most recently opened file groups.
type fileGroupCache struct {
	all    [][]format.Part // parts of every group, if Format.Groups already opened them all
	mu     sync.Mutex
	groups map[int]*fileGroup
	order  []int
}

// get returns file group i, adding an unopened one if it is not cached. If the cache then holds more than maxGroups,
// the oldest group is dropped.
func (o *fileGroupCache) get(i, maxGroups int) *fileGroup {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.groups == nil {
		o.groups = map[int]*fileGroup{}
	}
	if o.groups[i] == nil {
		o.groups[i], o.order = new(fileGroup), append(o.order, i)
		if len(o.order) > maxGroups {
			delete(o.groups, o.order[0])
			o.order = o.order[1:]
		}
	}
	return o.groups[i]
}

// groupFiles returns the source files in file group i.
func (d *dataset) groupFiles(ctx context.Context, i int) (files []source.File, err error) {
	if d.index == nil && d.meta.Groups.All {
		return d.files, nil
	}
	return d.filesByNumber(ctx, d.meta.Groups.FileIndices(i, d.numFiles()))
}

// filesByNumber returns the source files at the given positions in the file listing or index.
func (d *dataset) filesByNumber(ctx context.Context, numbers []int) (files []source.File, err error) {
	if d.index != nil && len(numbers) > 0 {
		return d.index.Located.Files(ctx, numbers)
	}
	for _, i := range numbers {
		files = append(files, d.files[i])
	}
	return files, nil
}

// openGroup opens only the files in group i, and returns their parts without applying Options.Retype.
func (d *dataset) openGroup(ctx context.Context, notes note.Sink, i int) ([]format.Part, error) {
	if d.groupCache.all != nil {
		return d.groupCache.all[i], nil
	}
	maxGroups := 16384 // large, so that decoding can reuse the footers that the scan has read
	if d.index != nil || d.opts.indexScan != nil {
		maxGroups = 512
	}
	g := d.groupCache.get(i, maxGroups)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.files != nil {
		return g.parts, nil
	}
	files, err := d.groupFiles(ctx, i)
	if err != nil {
		return nil, err
	}
	set := &format.Set{Files: files, Options: d.opts.Format, Mode: d.opts.mode, Shared: d.meta.Groups.Shared}
	if g.parts, err = d.format.Parts(ctx, notes, set); err != nil {
		return nil, err
	}
	g.files = files
	if d.index != nil && !d.format.Folder { // a folder's files are read in full, which already verifies them
		for k, p := range g.parts {
			g.parts[k] = WithIndexCheck(p, files, d.format.HasManifest)
		}
	}
	return g.parts, nil
}

// WithIndexCheck returns a copy of p whose Read function verifies files against their index after reading. If
// onlyPartFile is true, only the file named p.Name is verified.
func WithIndexCheck(p format.Part, files []source.File, onlyPartFile bool) format.Part {
	read, typed := p.Read, p.Typed
	p.Read = func(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
		err := read(ctx, notes, write)
		for i := 0; i < len(files) && err == nil; i++ {
			if !onlyPartFile || files[i].Name == p.Name {
				err = source.VerifyUploaded(ctx, files[i])
			}
		}
		return err
	}
	if typed != nil {
		p.Typed = func(columns []format.Column) format.Part { return WithIndexCheck(typed(columns), files, onlyPartFile) }
	}
	return p
}

// partsBetween opens and returns the parts from first to last, inclusive.
func (d *dataset) partsBetween(ctx context.Context, first, last partAddress) ([]format.Part, error) {
	groups := make([][]format.Part, last.Group-first.Group+1)
	concurrency := 2
	if d.isRemote() {
		concurrency = parallel.Requests
	}
	err := inflight.FromContext(ctx).For(ctx, len(groups), concurrency, func(ctx context.Context, k int) (err error) {
		groups[k], err = d.openGroup(ctx, note.Discard, first.Group+k) // the warnings are already in metadata.Warnings
		return err
	})
	if err != nil {
		return nil, err
	}
	end := len(groups) - 1
	if first.Nth >= len(groups[0]) {
		return nil, d.fileChangedError(d.groupName(first.Group), "the file has fewer parts than expected")
	} else if last.Nth >= len(groups[end]) {
		return nil, d.fileChangedError(d.groupName(last.Group), "the file has fewer parts than expected")
	}
	groups[end] = groups[end][:last.Nth+1]
	groups[0] = groups[0][first.Nth:]
	return slices.Concat(groups...), nil
}

// groupName returns the name of the first file in file group i.
func (d *dataset) groupName(i int) string {
	if lists := d.meta.Groups.Lists; lists != nil {
		i = lists[i][0]
	}
	if d.index != nil {
		return d.sourceDir() + d.index.Files.Names[i]
	}
	return d.files[i].Name
}

// lazyReadFunc returns a Part.Read function for the part at addr. The part's files are not opened until the function
// is called.
func (d *dataset) lazyReadFunc(addr partAddress) func(context.Context, note.Sink, func([]format.Column) error) error {
	return func(ctx context.Context, notes note.Sink, write func([]format.Column) error) error {
		parts, err := d.partsBetween(ctx, addr, addr)
		if err != nil {
			return err
		}
		return parts[0].Read(ctx, notes, write)
	}
}

// chunkParts opens the parts that make up chunk i, and applies Options.Retype to them.
func (d *dataset) chunkParts(ctx context.Context, i int) (decode.Parts, error) {
	parts, err := d.partsBetween(ctx, d.meta.Chunks[i].First, d.meta.Chunks[i].Last)
	if d.opts.Retype.Any() {
		for k, p := range parts {
			parts[k] = d.retyper().Part(p)
		}
	}
	if d.opts.indexScan != nil {
		for k, p := range parts {
			parts[k] = d.opts.indexScan.Wrap(p)
		}
	}
	unplanned := d.isUnplannedJSON()
	for k := range parts {
		parts[k].Unplanned = unplanned
	}
	return parts, err
}

// fileChangedError returns the error for a file that no longer matches the index or an earlier scan.
func (d *dataset) fileChangedError(name, difference string) error {
	if d.index != nil {
		return fmt.Errorf("%s differs from the index %s: %s; "+
			"run shardfeed index again, with a glob pattern that matches only the data files", name, d.path, difference)
	}
	return fmt.Errorf("file %s was changed after its rows were counted: %s", name, difference)
}
