package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/atomicdir"
	"github.com/shardfeed/shardfeed/internal/disk"
	"github.com/shardfeed/shardfeed/internal/owned"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/histogram"
	"github.com/shardfeed/shardfeed/shards/internal/index"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Job writes an index. Its processes keep their notes in a hidden directory beside it.
type Job struct {
	Path, Out   string
	Part, Parts int
	Format      *format.Format
	Files       []source.File
	Options     Options
	Shards      []int    // the rows of each shard, if the files are mapped without an index
	Sums        []uint32 // of the files, if they are known

	Lengths []string          // see shards.IndexOptions
	Stored  []histogram.Shard // the lengths beside the files, or nil

	listing string // the digest of Files
	stamp   string // the disk.Stamp of those that are local
}

var workLayout = owned.Match(`\d+-of-\d+\.(notes|stamp|done)|index-\d+`)

func (j *Job) work() string {
	return filepath.Join(filepath.Dir(j.Out), "."+filepath.Base(j.Out)+".parts")
}

func (j *Job) file(part int, ending string) string {
	return filepath.Join(j.work(), fmt.Sprintf("%d-of-%d%s", part, j.Parts, ending))
}

// Run does its share, and writes the index if the other shares are done. It reports whether the
// index is complete.
func (j *Job) Run(ctx context.Context) (complete bool, err error) {
	if _, err := source.NewInventory(j.Files, "."); err != nil { // before the long work
		return false, err
	}
	listing, _, err := digest(j.Files)
	if err != nil {
		return false, err
	}
	j.listing = listing
	j.stamp, err = disk.Stamp(j.localFiles()...)
	if err != nil {
		return false, err
	}
	made := keyOf(listing, fmt.Sprintf("%#v %#v %d %q", j.Options.Format, j.Options.Retype, j.Options.SkipBad, j.Lengths))
	if current, err := j.current(ctx, made); current || err != nil {
		return current, err
	}
	defer os.Remove(j.work()) // if it is empty
	if j.Parts > 1 {
		if _, err := j.build(ctx, j.Part, j.Parts); err != nil {
			return false, err
		}
	}
	unlock, err := lock(ctx, filepath.Join(j.work(), "lock"), j.create, func(why string) { j.Options.Progress(Progress{Source: j.Path, Waiting: why}) })
	if err != nil {
		return false, err
	}
	defer unlock()
	if current, _ := j.current(ctx, made); !current { // or else another process was faster
		if last, err := j.finishShare(made); !last {
			return false, err
		} else if err := j.write(ctx, made); err != nil {
			return false, err
		}
	}
	return true, workLayout.List(j.work()).Remove()
}

func (j *Job) localFiles() (names []string) {
	for _, f := range j.Files {
		if !source.IsRemote(f.Name) {
			names = append(names, f.Name)
		}
	}
	return names
}

func (j *Job) create() error { return os.MkdirAll(j.work(), 0o777) }

// current reports whether the parts of this job have written the index. It fails if another kind
// of file has its name.
func (j *Job) current(ctx context.Context, made string) (bool, error) {
	info, err := os.Stat(j.Out)
	if errors.Is(err, fs.ErrNotExist) || err == nil && info.Mode().IsRegular() && info.Size() == 0 {
		return false, nil
	} else if err != nil {
		return false, err
	}
	if info.Mode().IsRegular() {
		content, err := index.ReadFile(j.Out)
		if !errors.Is(err, index.ErrOther) {
			return err == nil && j.Parts > 1 && content.Made == made, context.Cause(ctx)
		}
	}
	return false, fmt.Errorf("%s: %w, and it is no index: name another file, or remove it", j.Out, fs.ErrExist)
}

// finishShare marks the share as done, and reports whether all are.
func (j *Job) finishShare(made string) (all bool, err error) {
	if err := os.WriteFile(j.file(j.Part, ".done"), []byte(made), 0o666); err != nil {
		return false, err
	}
	for part := range j.Parts {
		if text, err := os.ReadFile(j.file(part, ".done")); err != nil {
			return false, nil
		} else if string(text) != made {
			j.Options.Warn(fmt.Sprintf("%s: part %d/%d saw other files or options than part %d: run it again", j.Out, part, j.Parts, j.Part))
			return false, nil
		}
	}
	return true, nil
}

func (j *Job) build(ctx context.Context, part, parts int) (*index.Index, error) {
	if err := j.create(); err != nil {
		return nil, err
	}
	if err := j.dropStaleNotes(j.file(j.Part, ".notes")); err != nil {
		return nil, err
	}
	var others []string
	if parts == 1 {
		others = slices.DeleteFunc(workLayout.List(j.work()).Files, func(name string) bool { return !strings.HasSuffix(name, ".notes") })
	}
	if err := j.dropStaleNotes(others...); err != nil {
		return nil, err
	}
	if err := os.WriteFile(j.file(j.Part, ".stamp"), []byte(j.listing+" "+j.stamp), 0o666); err != nil {
		return nil, err
	}
	notes, err := openNotes(j.file(j.Part, ".notes"), others...)
	if err != nil {
		return nil, err
	}
	x, err := (&indexer{Job: j, log: notes, part: part, parts: parts}).build(ctx)
	if err = cmp.Or(err, notes.close()); len(notes.values) == 0 {
		os.Remove(j.file(j.Part, ".notes"))
		os.Remove(j.file(j.Part, ".stamp"))
	}
	return x, err
}

// dropStaleNotes removes files of notes if a data file was replaced by one of the same size and
// modification time. The keys of notes don't show that.
func (j *Job) dropStaleNotes(names ...string) error {
	for _, name := range names {
		text, _ := os.ReadFile(strings.TrimSuffix(name, ".notes") + ".stamp") // earlier versions wrote none
		listing, stamp, _ := strings.Cut(string(text), " ")
		if listing != j.listing || stamp == j.stamp {
			continue
		}
		if err := os.RemoveAll(name); err != nil {
			return err
		}
	}
	return nil
}

// write makes the index of all notes, and reads what they lack.
func (j *Job) write(ctx context.Context, made string) error {
	x, err := j.build(ctx, 0, 1)
	if err != nil {
		return err
	}
	x.Made = made
	content, err := x.Encode()
	if err != nil {
		return fmt.Errorf("%s can't be indexed: %w", j.Path, err)
	}
	temp, err := os.Create(filepath.Join(j.work(), fmt.Sprint("index-", j.Part)))
	if err != nil {
		return err
	}
	_, err = temp.Write(content)
	if err := errors.Join(err, temp.Sync(), temp.Close()); err != nil {
		return err
	} else if err := os.Rename(temp.Name(), j.Out); err != nil {
		return err
	}
	return atomicdir.SyncDir(filepath.Dir(j.Out))
}
