package shards

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/internal/cachedir"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/manifest"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// cacheVersion must change if the same files are decoded in another way.
const cacheVersion = 10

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
	path  string // that the user has named
	dir   string
	about about
	// parts returns the parts of the data set. It reads the files' headers when it is
	// called first.
	parts    func() ([]format.Part, error)
	progress func(Progress)
}

// about is the content of about.json.
type about struct {
	Source string     `json:"source"`
	Parts  []partInfo `json:"parts"`
}

type partInfo struct {
	Name  string `json:"name"` // for errors
	Dir   string `json:"dir"`
	Rows  []int  `json:"rows"`  // of each shard
	Bytes int64  `json:"bytes"` // on disk; an estimate before it is decoded
	// File may have the rows of some columns: see format.Ref.
	File source.File `json:"file,omitzero"`
}

// Progress says how far the work on a data set has come that isn't in Arrow files.
type Progress struct {
	Source      string
	Done, Parts int // parts, such as files, that are decoded, and all
	Rows        int // that were decoded
	// Waiting says for which process this one waits, if it does.
	Waiting string
}

// openDataset finds the format of the files at path, and their columns and numbers of
// rows. If only the rows tell these, it decodes all files.
func openDataset(ctx context.Context, path string, files []source.File, opts Options) (*dataset, error) {
	f, files, err := formatOf(ctx, path, files)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, f := range files {
		names = append(names, f.Name)
	}
	if err := oneSplit(path, names); err != nil {
		return nil, err
	}
	root, err := cacheDir(opts.Cache)
	if err != nil {
		return nil, err
	}
	set := &format.Set{Files: files, Options: format.Options{Tokens: opts.Tokens, TokenType: opts.TokenType, Documents: opts.Documents, EndOfText: opts.EndOfText, Types: opts.Types}}
	set.Refs = len(files) <= maxFiles()/2 // they are mapped beside their shards
	hash := sha256.New()
	fmt.Fprintln(hash, cacheVersion, f.Name, set.Options, opts.SkipBad)
	for _, file := range files {
		below := file.Below() // which may be a class
		if !source.IsRemote(file.Name) {
			if file.Name, err = filepath.Abs(file.Name); err != nil {
				return nil, fmt.Errorf("shards: %w", err)
			}
		}
		fmt.Fprintf(hash, "%q %q %d %q\n", file.Name, below, file.Size, file.Version())
	}
	d := &dataset{path: path, progress: opts.Progress}
	d.dir = filepath.Join(root, fmt.Sprintf("%s-%.8x", f.Name, hash.Sum(nil)))
	if d.progress == nil {
		d.progress = func(Progress) {}
	}
	d.parts = sync.OnceValues(func() ([]format.Part, error) {
		parts, err := f.Open(ctx, set)
		return joinSmall(ctx, parts), err
	})
	if d.read() {
		return d, nil
	}
	size := int64(0)
	for _, f := range files {
		size += f.Size
	}
	if _, err := cachedir.Room(d.dir, size, opts.CacheSize); err != nil {
		return nil, err
	}
	for range 3 { // another process may remove what this one needs
		if err = d.prepare(ctx); err == nil || d.read() {
			return d, nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	return nil, fmt.Errorf("shards: %w", d.advise(err))
}

// formatOf returns the format of some files, and those that have it.
func formatOf(ctx context.Context, path string, files []source.File) (*format.Format, []source.File, error) {
	f, files, err := format.Find(ctx, files, len(files) == 1)
	if errors.Is(err, format.ErrUnknown) {
		return nil, nil, fmt.Errorf("shards: %s: its format is unknown: known are %s; JSON needs objects, or a list of them; only gzip and zstd are decompressed", path, knownFormats())
	} else if err != nil {
		return nil, nil, fmt.Errorf("shards: %w", err)
	}
	return f, files, nil
}

// knownFormats lists the formats for an error.
func knownFormats() string {
	var names []string
	for _, f := range format.All {
		if !slices.Contains(names, f.Name) {
			names = append(names, f.Name)
		}
	}
	return strings.Join(names, ", ")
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
	_ = os.Chtimes(name, now, now) // so that makeRoom removes others first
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
	d.about = about{Source: d.path}
	var types []format.Column
	var unknown []int // parts whose rows tell their number, or the columns
	for i, p := range parts {
		if p.Rows < 0 || p.Columns == nil {
			unknown = append(unknown, i)
		} else if types, err = merge(types, p.Columns, format.Merge); err != nil {
			return fmt.Errorf("%s: %w", p.Name, err)
		}
		if p.File.Name != "" && !source.IsRemote(p.File.Name) {
			if p.File.Name, err = filepath.Abs(p.File.Name); err != nil {
				return err
			}
		}
		d.about.Parts = append(d.about.Parts, partInfo{Name: p.Name, Dir: fmt.Sprintf("%05d/shards", i), Rows: []int{p.Rows}, Bytes: p.Bytes, File: p.File})
	}
	if err := d.decodeAll(ctx, unknown, types); err != nil {
		return err
	}
	found := make([]decoded, len(parts))
	for _, i := range unknown { // in order, so that every process finds the same columns
		if found[i], err = readDecoded(d.partDir(i)); err != nil {
			return err
		}
		if types, err = merge(types, found[i].types, mergerOf(parts[i])); err != nil {
			return fmt.Errorf("%s: %w", parts[i].Name, err)
		}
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
	if err := cachedir.Claim(d.dir); err != nil {
		return err
	}
	if _, err := os.Lstat(d.columnsDir()); err == nil && !intact(d.columnsDir()) {
		if err := cachedir.RemovePart(d.columnsDir()); err != nil {
			return err
		}
	}
	empty := format.Part{Read: func(context.Context, func([]format.Column) error) error { return nil }}
	if err := decode(ctx, empty, d.columnsDir(), types, new(atomic.Int64)); err != nil {
		return err
	}
	return d.write()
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

// openAll opens the whole table if all parts are decoded. Otherwise the error is
// fs.ErrNotExist.
func (d *dataset) openAll(opts Options) (*Table, error) {
	if len(d.missing()) > 0 {
		return nil, fs.ErrNotExist
	}
	t, err := d.open(d.about.Parts, opts)
	if err == nil {
		t.set = d
	}
	return t, err
}

// open opens decoded parts as one table.
func (d *dataset) open(parts []partInfo, opts Options) (*Table, error) {
	var names []string
	known := manifests{read: map[string]*manifest.Manifest{}, originals: map[string]source.File{}}
	for _, p := range parts {
		dir := filepath.Join(d.dir, p.Dir)
		if p.File.Name != "" {
			known.originals[dir] = p.File
		}
		for k := range p.Rows {
			names = append(names, filepath.Join(dir, shardName(k)))
		}
	}
	return openFiles(names, known, opts)
}

// write writes about.json.
func (d *dataset) write() error {
	text, err := json.Marshal(d.about)
	if err != nil {
		return err
	}
	temp, err := os.CreateTemp(d.dir, ".about-*")
	if err != nil {
		return err
	}
	_, err = temp.Write(text)
	if err = errors.Join(err, temp.Close()); err == nil {
		err = os.Rename(temp.Name(), d.aboutFile())
	}
	if err != nil {
		return errors.Join(err, os.Remove(temp.Name()))
	}
	return nil
}

// workers returns how many parts of a data set are read at the same time: one for each core, and
// more if small parts lie far away, since these take longer to fetch than to decode. bytes is the
// size of all.
func workers(path string, parts int, bytes int64) int {
	cores := runtime.GOMAXPROCS(0)
	if !source.IsRemote(path) {
		return cores
	}
	size := max(1, bytes/int64(max(1, parts)))
	return max(cores, int(min(32, 256<<20/size)))
}

// decodeAll decodes some parts on all cores.
func (d *dataset) decodeAll(ctx context.Context, parts []int, types []format.Column) error {
	if len(parts) == 0 {
		return nil
	}
	var rows, done atomic.Int64
	report := func(waiting string) {
		d.progress(Progress{d.path, int(done.Load()), len(parts), int(rows.Load()), waiting})
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(workers(d.path, len(d.about.Parts), d.bytes()))
	first := rand.IntN(len(parts) + 1) // so that several processes decode different parts
	for _, i := range slices.Concat(parts[first:], parts[:first]) {
		group.Go(func() error {
			err := d.decode(ctx, i, types, &rows, report)
			done.Add(1)
			report("")
			return err
		})
	}
	return group.Wait()
}

// decode decodes a part, unless it was decoded before. If another process is decoding
// it, decode waits for that. It calls report from time to time.
func (d *dataset) decode(ctx context.Context, i int, types []format.Column, rows *atomic.Int64, report func(waiting string)) error {
	if intact(d.partDir(i)) { // d.parts may need the network
		return nil
	}
	parts, err := d.parts()
	if err != nil {
		return err
	}
	dir, busy := d.partDir(i), filepath.Join(d.dir, fmt.Sprintf("lock-%05d", i))
	for {
		if intact(dir) {
			return nil
		}
		err := cachedir.Claim(d.dir)
		if err == nil {
			err = os.MkdirAll(busy, 0o777)
		}
		if err == nil {
			err = atomicdir.TryLock(busy)
		}
		if err == nil || errors.Is(err, errors.ErrUnsupported) { // without locks, several processes may decode it
			break
		}
		if errors.Is(err, atomicdir.ErrBusy) {
			report(err.Error())
		} else if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) { // the other process has just removed it
			return err
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	defer atomicdir.RemoveLocked(busy)
	if intact(dir) { // another process has just finished
		return nil
	}
	if err := cachedir.RemovePart(dir); err != nil { // if it is damaged
		return err
	}
	return decode(ctx, parts[i], dir, types, rows)
}

// advise returns an error with what to do if the disk is full.
func (d *dataset) advise(err error) error {
	if !errors.Is(err, syscall.ENOSPC) {
		return err
	}
	return fmt.Errorf("the disk with the cache %s is full: free some space, or set SHARDFEED_CACHE to a directory on another disk: %w", filepath.Dir(d.dir), err)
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

// file returns the name of the file that has a row, or "".
func (d *dataset) file(row int) string {
	for i, p := range d.about.Parts {
		rows := 0
		for _, n := range p.Rows {
			rows += n
		}
		if row >= rows {
			row -= rows
			continue
		}
		name, _ := d.fileIn(i, row)
		return name
	}
	return ""
}

// fileIn returns the name of the file that has a row of part i, and the number of the row there.
func (d *dataset) fileIn(i, row int) (string, int) {
	if parts, err := d.parts(); err == nil {
		return fileOf(parts[i], row)
	}
	return d.about.Parts[i].Name, row
}

// explain names the original file in an error about a decoded one.
func (d *dataset) explain(err error) error {
	if err == nil {
		return nil
	}
	at, ok := errors.AsType[*ipcfile.Error](err)
	if !ok {
		return err
	}
	i := slices.IndexFunc(d.about.Parts, func(p partInfo) bool { return filepath.Join(d.dir, p.Dir) == filepath.Dir(at.File) })
	if i < 0 {
		at.File = d.path
		return err
	}
	name := d.about.Parts[i].Name
	if null, ok := errors.AsType[*ipcfile.NullError](at.Err); ok && null.Row >= 0 {
		var shard int
		fmt.Sscanf(filepath.Base(at.File), "part-%d.arrow", &shard)
		for _, n := range d.about.Parts[i].Rows[:shard] {
			null.Row += n
		}
		name, null.Row = d.fileIn(i, null.Row)
	}
	at.File, at.Batch = name, -1
	return err
}
