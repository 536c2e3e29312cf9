package cache

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/index"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// input is the files of a data set: a listing, or an index.
type input struct {
	path   string // that the user has named
	format *format.Format
	files  []source.File
	index  *index.Index

	hasJSON bool // false if there is an index
}

// listedInput returns the input of a listing.
func listedInput(path string, f *format.Format, files []source.File) input {
	return input{path: path, format: f, files: files, hasJSON: f.HasJSON(files)}
}

func (in input) len() int {
	if in.index != nil {
		return in.index.Listed()
	}
	return len(in.files)
}

// where returns the path or URL of the directory that was listed.
func (in input) where() string {
	if in.index != nil {
		return in.index.Located.Dir()
	}
	if f := in.files[0]; f.Root != f.Name {
		return f.Root
	}
	return dirOf(in.files[0].Name)
}

func (in input) remote() bool { return source.IsRemote(in.where()) }

// partAddress is the group of a format.Part, and its number there.
type partAddress struct{ Group, Nth int }

// group is a group of files that has been opened.
type group struct {
	mu    sync.Mutex
	files []source.File // nil until it is open
	parts []format.Part
}

// openedGroups has the groups that were opened last.
type openedGroups struct {
	all    [][]format.Part // if Format.Groups has returned them
	mu     sync.Mutex
	groups map[int]*group
	order  []int
}

// get returns a group, which may not be open yet. It keeps no more than most groups.
func (o *openedGroups) get(i, most int) *group {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.groups == nil {
		o.groups = map[int]*group{}
	}
	if o.groups[i] == nil {
		o.groups[i], o.order = new(group), append(o.order, i)
		if len(o.order) > most {
			delete(o.groups, o.order[0])
			o.order = o.order[1:]
		}
	}
	return o.groups[i]
}

// filesOf returns the files of a group.
func (d *dataset) filesOf(ctx context.Context, i int) (files []source.File, err error) {
	if d.index == nil && d.meta.Groups.All {
		return d.files, nil
	}
	return d.filesByNumber(ctx, d.meta.Groups.Of(i, d.len()))
}

// filesByNumber returns some of the listed files.
func (d *dataset) filesByNumber(ctx context.Context, numbers []int) (files []source.File, err error) {
	if d.index != nil && len(numbers) > 0 {
		return d.index.Located.Files(ctx, numbers)
	}
	for _, i := range numbers {
		files = append(files, d.files[i])
	}
	return files, nil
}

// openGroup returns the parts of a group, before Options.Retype. It touches no other files.
func (d *dataset) openGroup(ctx context.Context, i int) ([]format.Part, error) {
	if d.opened.all != nil {
		return d.opened.all[i], nil
	}
	most := 16384 // so that the footers of a scan serve for decoding
	if d.index != nil || d.opts.survey != nil {
		most = 512
	}
	g := d.opened.get(i, most)
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.files != nil {
		return g.parts, nil
	}
	files, err := d.filesOf(ctx, i)
	if err != nil {
		return nil, err
	}
	opening, warnings := format.Collect(ctx)
	if g.parts, err = d.format.Parts(opening, &format.Set{Files: files, Options: d.opts.Format, Mode: d.opts.mode, Shared: d.meta.Groups.Shared}); err != nil {
		return nil, err
	}
	g.files = files
	for _, message := range warnings() {
		format.Warn(ctx, message)
		if _, ok := format.Mismatched(message); ok && d.index != nil { // an index of an earlier release lacks it
			d.warn([]string{message})
			warnInRead(g.parts, message)
		}
	}
	if d.index != nil && !d.format.Folder { // these read whole files, which compares them
		for k, p := range g.parts {
			g.parts[k] = Confirmed(p, files, d.format.Listed)
		}
	}
	return g.parts, nil
}

// warnInRead makes the parts give a warning when they are read, so that their chunks repeat it at later starts.
func warnInRead(parts []format.Part, message string) {
	for k, p := range parts {
		parts[k].Read = func(ctx context.Context, write func([]format.Column) error) error {
			format.Warn(ctx, message)
			return p.Read(ctx, write)
		}
	}
}

// Confirmed returns a part whose Read ends by comparing files with their index: all, or the one
// that it is named after.
func Confirmed(p format.Part, files []source.File, named bool) format.Part {
	read, typed := p.Read, p.Typed
	p.Read = func(ctx context.Context, write func([]format.Column) error) error {
		err := read(ctx, write)
		for i := 0; i < len(files) && err == nil; i++ {
			if !named || files[i].Name == p.Name {
				err = source.Confirm(ctx, files[i])
			}
		}
		return err
	}
	if typed != nil {
		p.Typed = func(columns []format.Column) format.Part { return Confirmed(typed(columns), files, named) }
	}
	return p
}

// partsBetween opens the parts from one address to another, both included.
func (d *dataset) partsBetween(ctx context.Context, first, last partAddress) ([]format.Part, error) {
	groups := make([][]format.Part, last.Group-first.Group+1)
	quiet := format.WithWarn(ctx, func(string) {}) // metadata.Warnings has these
	atOnce := 2
	if d.remote() {
		atOnce = parallel.Requests
	}
	err := inflight.Of(ctx).For(quiet, len(groups), atOnce, func(ctx context.Context, k int) (err error) {
		groups[k], err = d.openGroup(ctx, first.Group+k)
		return err
	})
	if err != nil {
		return nil, err
	}
	end := len(groups) - 1
	if first.Nth >= len(groups[0]) {
		return nil, d.differs(d.nameOf(first.Group), "the file has fewer parts than expected")
	} else if last.Nth >= len(groups[end]) {
		return nil, d.differs(d.nameOf(last.Group), "the file has fewer parts than expected")
	}
	groups[end] = groups[end][:last.Nth+1]
	groups[0] = groups[0][first.Nth:]
	return slices.Concat(groups...), nil
}

// nameOf returns the name of the first file in a group.
func (d *dataset) nameOf(i int) string {
	if lists := d.meta.Groups.Lists; lists != nil {
		i = lists[i][0]
	}
	if d.index != nil {
		return d.where() + d.index.Files.Names[i]
	}
	return d.files[i].Name
}

// readerAt returns a Part.Read that opens the files first.
func (d *dataset) readerAt(at partAddress) func(context.Context, func([]format.Column) error) error {
	return func(ctx context.Context, write func([]format.Column) error) error {
		parts, err := d.partsBetween(ctx, at, at)
		if err != nil {
			return err
		}
		return parts[0].Read(ctx, write)
	}
}

// partsOf opens the parts of chunk i.
func (d *dataset) partsOf(ctx context.Context, i int) (decode.Parts, error) {
	parts, err := d.partsBetween(ctx, d.meta.Chunks[i].First, d.meta.Chunks[i].Last)
	if d.opts.Retype.Any() {
		for k, p := range parts {
			parts[k] = d.retyper().Part(p)
		}
	}
	if d.opts.survey != nil {
		for k, p := range parts {
			parts[k] = d.opts.survey.Wrap(p)
		}
	}
	unplanned := d.unplanned()
	for k := range parts {
		parts[k].Unplanned = unplanned
	}
	return parts, err
}

// differs returns the error for a file that no longer matches what was recorded about it.
func (d *dataset) differs(name, difference string) error {
	if d.index != nil {
		return fmt.Errorf("%s differs from the index %s: %s; "+
			"run shardfeed index again, with a glob pattern that matches only the data files", name, d.path, difference)
	}
	return fmt.Errorf("file %s was changed after its rows were counted: %s", name, difference)
}
