package indexing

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

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/files/owned"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/histogram"
	"github.com/shardfeed/shardfeed/shards/internal/index"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
	"github.com/shardfeed/shardfeed/shards/internal/scanlog"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Job writes an index, with the steps of package job. Each process logs what its share of the files
// has in local notes, and publishes them. The last one makes the index from all notes.
type Job struct {
	Path, Out   string
	Part, Parts int
	Format      *format.Format
	Files       []source.File
	Options     cache.Options
	Shards      []int    // the rows of each shard, if the files are mapped without an index
	Sums        []uint32 // of the files, if they are known
	Numbering   []string // see index.Index

	Work string // the local directory for the notes, if Out is a URL

	Lengths []string          // see shards.IndexOptions
	Stored  []histogram.Shard // the lengths beside the files, or nil

	listing   string // the digest of Files
	stamp     string // the disk.Stamp of those that are local
	inputsKey string // a hash of the files and the options, which the index stores
	storage   indexStorage
}

// indexStorage is a folder or an object store. It has the index, and the notes that parts have published.
type indexStorage interface {
	// current reports whether this job has made the index. It fails if another kind of file has its name.
	current(ctx context.Context) (bool, error)
	// publish makes the local notes of this part available to the others.
	publish(ctx context.Context) error
	// published returns the Job.shareName of each part that has done so, also in another job.
	published(ctx context.Context) (map[string]bool, error)
	// fetch brings the notes of all parts to the local directory.
	fetch(ctx context.Context) error
	// write creates or replaces the index.
	write(ctx context.Context, content []byte) error
	// clean removes all notes.
	clean(ctx context.Context) error
}

var workLayout = owned.Match(`\d+-of-\d+\.(notes|stamp|done)|index-\d+|` + atomicdir.TempFile)

func (j *Job) work() string { return cmp.Or(j.Work, job.Dir(j.Out, ".parts")) }

func (j *Job) file(part int, extension string) string {
	return filepath.Join(j.work(), fmt.Sprintf("%d-of-%d%s", part, j.Parts, extension))
}

// shareName names the notes of a part, for the files and the options whose hash is made.
func (j *Job) shareName(part int, made string) string {
	return fmt.Sprintf("%d-of-%d-%s", part, j.Parts, made)
}

// Run does its share, and writes the index if the other shares are done. It reports whether the
// index is complete.
func (j *Job) Run(ctx context.Context) (complete bool, err error) {
	if _, err := source.NewInventory(j.Files, "."); err != nil { // before the long work
		return false, err
	}
	listing, _, err := source.Digest(j.Files)
	if err != nil {
		return false, err
	}
	j.listing = listing
	j.stamp, err = disk.Stamp(j.localFiles()...)
	if err != nil {
		return false, err
	}
	j.inputsKey = scanlog.Key(listing, fmt.Sprintf("%#v %#v %d %q", j.Options.Format, j.Options.Retype, j.Options.SkipBad, j.Lengths))
	defer os.Remove(j.work()) // if it is empty
	j.storage = folderStorage{j}
	if source.IsRemote(j.Out) {
		j.storage = objectStorage{j}
	}
	return job.Run(job.Steps{
		Finished: func() (bool, error) { return j.finished(ctx) },
		Work:     func() error { return j.scanShare(ctx) },
		Join:     func() (bool, error) { return j.join(ctx) },
		Clean:    func() error { return j.storage.clean(ctx) },
	})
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

// finished reports whether the parts of this job have written the index. A single part writes it again.
func (j *Job) finished(ctx context.Context) (bool, error) {
	current, err := j.storage.current(ctx)
	return current && j.Parts > 1, err
}

func errNoIndex(name string) error {
	return fmt.Errorf("cannot overwrite %s, which is not a readable index: %w; choose a different file name",
		name, fs.ErrExist)
}

// scanShare publishes what this process's share of the files has, unless an earlier run has.
func (j *Job) scanShare(ctx context.Context) error {
	if j.Parts == 1 { // join reads all that no log has
		return nil
	}
	shares, err := j.storage.published(ctx)
	if err != nil || shares[j.shareName(j.Part, j.inputsKey)] {
		return err
	}
	if _, err := j.build(ctx, j.Part, j.Parts); err != nil {
		return err
	}
	return j.storage.publish(ctx)
}

// allDone reports whether all shares are published, for the same files and options.
func (j *Job) allDone(ctx context.Context) (bool, error) {
	shares, err := j.storage.published(ctx)
	if err != nil {
		return false, err
	}
	for part := range j.Parts {
		if shares[j.shareName(part, j.inputsKey)] {
			continue
		}
		for name := range shares {
			if strings.HasPrefix(name, j.shareName(part, "")) {
				j.Options.Warn(fmt.Sprintf("%s: index part %d/%d was built with different files or options than part %d; "+
					"use the same files and options for all parts, and run the outdated part again", j.Out, part, j.Parts, j.Part))
				break
			}
		}
		return false, nil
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
	notes, err := scanlog.Open(j.file(j.Part, ".notes"), others...)
	if err != nil {
		return nil, err
	}
	x, err := (&indexer{Job: j, share: cache.Share{Part: part, Parts: parts, Log: notes}}).build(ctx)
	err = cmp.Or(err, notes.Close())
	if notes.Len() == 0 {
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

// join writes the index from the notes of all shares, if they are done. It reads what the notes lack.
func (j *Job) join(ctx context.Context) (complete bool, err error) {
	if j.Parts > 1 {
		if done, err := j.allDone(ctx); !done {
			return false, err
		}
	}
	waiting := func(why string) { j.Options.Progress(progress.Report{Source: j.Path, Waiting: why}) }
	unlock, err := cachedir.Lock{Dir: filepath.Join(j.work(), "lock"), CreateParent: j.create, Waiting: waiting}.Acquire(ctx)
	if err != nil {
		return false, err
	}
	defer unlock()
	if j.Parts > 1 {
		if finished, err := j.finished(ctx); finished || err != nil { // by the process that had the lock
			return finished, err
		}
		if err := j.storage.fetch(ctx); err != nil {
			return false, err
		}
	}
	x, err := j.build(ctx, 0, 1)
	if err != nil {
		return false, err
	}
	x.Made = j.inputsKey
	content, err := x.Encode()
	if err != nil {
		return false, fmt.Errorf("cannot index %s: %w", j.Path, err)
	}
	return true, j.storage.write(ctx, content)
}

// folderStorage is a file system that the processes share. They read each other's notes where these
// are logged, in a hidden directory beside the index.
type folderStorage struct{ *Job }

func (j folderStorage) current(ctx context.Context) (bool, error) {
	info, err := os.Stat(j.Out)
	if errors.Is(err, fs.ErrNotExist) || err == nil && info.Mode().IsRegular() && info.Size() == 0 {
		return false, nil
	} else if err != nil {
		return false, err
	}
	if info.Mode().IsRegular() {
		content, err := index.ReadFile(j.Out)
		if !errors.Is(err, index.ErrOther) {
			return err == nil && content.Made == j.inputsKey, context.Cause(ctx)
		}
	}
	return false, errNoIndex(j.Out)
}

func (j folderStorage) publish(context.Context) error {
	return atomicdir.WriteFile(j.file(j.Part, ".done"), []byte(j.inputsKey), atomicdir.FileOptions{Volatile: true})
}

func (j folderStorage) published(context.Context) (map[string]bool, error) {
	shares := map[string]bool{}
	for part := range j.Parts {
		if made, err := os.ReadFile(j.file(part, ".done")); err == nil {
			shares[j.shareName(part, string(made))] = true
		}
	}
	return shares, nil
}

func (j folderStorage) fetch(context.Context) error { return nil }

func (j folderStorage) write(_ context.Context, content []byte) error {
	if err := atomicdir.WriteFile(j.Out, content, atomicdir.FileOptions{TempDir: j.work()}); err != nil {
		return err
	}
	return atomicdir.SyncDir(filepath.Dir(j.Out))
}

func (j folderStorage) clean(context.Context) error { return workLayout.List(j.work()).Remove() }
