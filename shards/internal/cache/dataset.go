package cache

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// dataset is a data set that isn't in Arrow files of this machine. Its parts are decoded
// into shards once, in a directory of the cache:
//
//	about.json        the rows of each part
//	columns/          a table without rows, which has the columns
//	00000/shards/     the shards of part 0, alone since their writer looks at all names beside them
//
// Several processes may decode a data set at the same time. They share the work. Every
// directory appears when it is complete, and may vanish at any time.
type dataset struct {
	path   string // that the user has named
	dir    string
	about  about
	wanted format.Wanted // the columns that its shards have
	// parts returns the parts of the data set. It reads the files' headers when it is
	// called first.
	parts    func() ([]format.Part, error)
	progress func(Progress)
	warn     func(messages []string)
	warnings []string       // of the call of parts
	claim    func() error   // creates dir, and records the source there
	folder   *source.Folder // nil unless its files are read in place
}

// about is the content of about.json.
type about struct {
	Source string     `json:"source"`
	Parts  []partInfo `json:"parts"`
	// Warnings are those of format.Format.Open. Each part stores its own.
	Warnings []string `json:"warnings,omitempty"`
	// Categories has the names that Retype has found, by column.
	Categories map[string][]string `json:"categories,omitempty"`
}

type partInfo struct {
	Name  string `json:"name"` // for errors
	Dir   string `json:"dir"`
	Rows  []int  `json:"rows"`  // of each shard
	Bytes int64  `json:"bytes"` // on disk; an estimate before it is decoded
	// File may have the rows of some columns: see format.Ref.
	File source.File `json:"file,omitzero"`
}

// newDataset returns the data set of the files at path. Call load next.
func newDataset(ctx context.Context, path string, f *format.Format, files []source.File, opts Options, plan *format.Plan) (*dataset, error) {
	root, err := cachedir.Root(opts.Dir)
	if err != nil {
		return nil, err
	}
	set := &format.Set{Files: files, Options: opts.Format}
	set.Refs = len(files) <= mapped.MaxFiles()/2 // they are mapped beside their shards
	var folder *source.Folder
	if f.IsFolder() {
		if set.Refs = !opts.CopyFiles && f.InPlace(files); set.Refs {
			folder = source.NewFolder(files)
		}
	}
	hash := sha256.New()
	fmt.Fprintln(hash, cachedir.Version, f.Name, set.Options, opts.SkipBad)
	if opts.Read.Whole && !f.Flat(files) {
		fmt.Fprintf(hash, "%#v\n", opts.Read.WholeColumns())
	}
	if plan != nil {
		fmt.Fprintf(hash, "%#v\n", *plan)
	}
	if opts.Retype.Any() {
		fmt.Fprintf(hash, "%q\n", opts.Retype)
	}
	listing, local, err := digest(files)
	if err != nil {
		return nil, fmt.Errorf("shards: %w", err)
	}
	if fmt.Fprintln(hash, listing); folder != nil {
		local = local[:min(len(local), 8)] // more names could take more room than the rows
	}
	d := &dataset{path: path, wanted: set.Wanted, progress: opts.Progress, warn: limited(opts.Warn), folder: folder}
	d.dir = filepath.Join(root, fmt.Sprintf("%s-%.8x", f.Name, hash.Sum(nil)))
	absolute := cachedir.Absolute(path)
	d.claim = func() error { return cachedir.Record(d.dir, absolute, listing, local) }
	d.parts = sync.OnceValues(func() ([]format.Part, error) {
		ctx, warnings := format.Collect(ctx)
		parts, err := f.Parts(ctx, set)
		if err == nil && opts.Retype.Any() {
			parts, err = d.retype(ctx, parts, opts.Retype)
		}
		d.warnings = warnings()
		return joinSmall(ctx, parts), err
	})
	return d, nil
}

// load finds the columns of the files, and their numbers of rows. If only the rows tell these, it
// decodes all files. limit is Options.Size.
func (d *dataset) load(ctx context.Context, files []source.File, limit int64) (err error) {
	if d.read() {
		_ = d.claim() // an old entry has no record; the cache may be read-only
		return nil
	}
	size := int64(0)
	for _, f := range files {
		if d.folder == nil || !format.IsSample(f.Name) {
			size += f.Size
		}
	}
	if _, err := cachedir.Room(d.dir, size, limit); err != nil {
		return err
	}
	for range 3 { // another process may remove what this one needs
		if err = d.prepare(ctx); err == nil || d.read() {
			return nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	return fmt.Errorf("shards: %w", d.advise(err))
}

// read reads about.json. It returns false if that or the columns aren't there: another process may
// have removed some.
func (d *dataset) read() bool {
	name := d.aboutFile()
	text, err := os.ReadFile(name)
	if err != nil || json.Unmarshal(text, &d.about) != nil || !intact(d.columnsDir()) {
		return false
	}
	now := time.Now()
	_ = os.Chtimes(name, now, now) // so that eviction removes others first
	return true
}

// prepare finds the columns and the rows of each part, and writes them to the cache.
func (d *dataset) prepare(ctx context.Context) error {
	parts, err := d.parts()
	if err != nil {
		return err
	}
	if len(parts) == 0 {
		return fmt.Errorf("%s has no rows", d.path)
	}
	d.about = about{Source: d.path, Warnings: d.warnings, Categories: d.about.Categories}
	var types []format.Column
	var unknown []int // parts whose rows tell their number, or the columns
	for i, p := range parts {
		if p.Rows < 0 || p.Columns == nil {
			unknown = append(unknown, i)
		} else {
			types = merge(types, p.Columns, format.Merge, p.Name)
		}
		if p.File.Name != "" && !source.IsRemote(p.File.Name) {
			if p.File.Name, err = filepath.Abs(p.File.Name); err != nil {
				return err
			}
		}
		d.about.Parts = append(d.about.Parts, partInfo{Name: p.Name, Dir: fmt.Sprintf("%05d/shards", i), Rows: []int{p.Rows}, Bytes: p.Bytes, File: p.File})
	}
	if len(unknown) == 0 {
		if err := d.settle(ctx, parts, types); err != nil {
			return err
		}
	}
	if err := d.decodeAll(ctx, unknown, types); err != nil {
		return err
	}
	found, regular := make([]decoded, len(parts)), format.Regularity(ctx)
	for _, i := range unknown { // in order, so that every process finds the same columns
		if found[i], err = readDecoded(d.partDir(i)); err != nil {
			return err
		} else if err := regular(found[i].types); err != nil {
			return err
		}
		types = merge(types, found[i].types, mergerOf(parts[i]), parts[i].Name)
		d.about.Parts[i].Rows, d.about.Parts[i].Bytes = found[i].rows, found[i].bytes
	}
	if len(types) == 0 {
		return fmt.Errorf("%s has no rows", d.path)
	}
	// Some parts may have narrower types than the whole.
	unknown = slices.DeleteFunc(unknown, func(i int) bool { return sameTypes(found[i].types, types) })
	for _, i := range unknown {
		d.about.Parts[i].Dir += "-again"
	}
	if err := d.decodeAll(ctx, unknown, types); err != nil {
		return err
	}
	if err := d.describe(ctx, types); err != nil {
		return err
	}
	for _, i := range unknown {
		cachedir.RemovePart(strings.TrimSuffix(d.partDir(i), "-again"))
	}
	return nil
}

// describe writes the columns and about.json.
func (d *dataset) describe(ctx context.Context, types []format.Column) error {
	if err := d.claim(); err != nil {
		return err
	}
	if _, err := os.Lstat(d.columnsDir()); err == nil && !intact(d.columnsDir()) {
		if err := cachedir.RemovePart(d.columnsDir()); err != nil {
			return err
		}
	}
	empty := format.Part{Read: func(context.Context, func([]format.Column) error) error { return nil }}
	if err := decode(ctx, empty, d.columnsDir(), types, d.wanted, new(atomic.Int64)); err != nil {
		return err
	}
	return cachedir.WriteJSON(d.aboutFile(), d.about)
}

// missing returns the parts that aren't decoded.
func (d *dataset) missing() (parts []int) {
	for i := range d.about.Parts {
		if !intact(d.partDir(i)) {
			parts = append(parts, i)
		}
	}
	return parts
}

func (d *dataset) partDir(i int) string { return filepath.Join(d.dir, d.about.Parts[i].Dir) }
func (d *dataset) aboutFile() string    { return filepath.Join(d.dir, "about.json") }
func (d *dataset) columnsDir() string   { return filepath.Join(d.dir, "columns") }

// open opens decoded parts as one table.
func (d *dataset) open(parts []partInfo, opts mapped.Options) (*mapped.Table, error) {
	files := mapped.Files{Indexes: manifest.NewSet(), Originals: map[string]source.File{}, Folder: d.folder, Prepare: nameAll, Check: d.check}
	for _, p := range parts {
		dir := filepath.Join(d.dir, p.Dir)
		warnings, _ := readWarnings(dir) // intact has checked them
		d.warn(warnings)
		if p.File.Name != "" {
			files.Originals[dir] = p.File
		}
		for k := range p.Rows {
			files.Names = append(files.Names, filepath.Join(dir, mapped.ShardName(k)))
		}
	}
	opts.Warn = d.warn
	return mapped.Open(files, opts)
}

// rows returns the number of rows of each shard.
func (d *dataset) rows() (rows []int) {
	for _, p := range d.about.Parts {
		rows = append(rows, p.Rows...)
	}
	return rows
}

// bytes returns about how many bytes all decoded parts have.
func (d *dataset) bytes() (n int64) {
	for _, p := range d.about.Parts {
		n += p.Bytes
	}
	return n
}

// size returns bytes with those of the files that references refer to.
func (d *dataset) size() int64 {
	n := d.bytes()
	for _, p := range d.about.Parts {
		n += p.File.Size
	}
	return n
}
