package indexing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/job"
	"github.com/shardfeed/shardfeed/internal/files/owned"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
)

// Job builds an index, possibly together with other processes. Each process scans its share of the files and
// publishes the results as a scan log. The last process to finish builds the index from all the logs.
type Job struct {
	Path, Out   string
	Part, Parts int
	Format      *format.Format
	Files       []source.File
	Options     cache.Options
	Shards      []int    // the row count of each shard, if the files can be memory-mapped without an index
	Checksums   []uint32 // the checksum of each file, if already known
	Corrections []string // see index.Index

	WorkDir string // the local directory for scan logs, if Out is a URL

	Lengths       []string          // the columns whose sequence lengths are measured
	StoredLengths []histogram.Shard // the length histograms already stored next to the files, or nil

	listing   string // the digest of Files
	stamp     string // the disk.Stamp of the local files
	inputsKey string // a hash of the files and the options, which the index stores
	storage   indexStorage
}

// indexStorage stores the index, and the scan logs that the parts of an indexing job exchange. It is backed by a
// directory or an object store.
type indexStorage interface {
	// isUpToDate reports whether the index exists and was built from this job's files and options. It returns an
	// error if the output path holds something other than an index.
	isUpToDate(ctx context.Context) (bool, error)
	// publish makes this part's scan log available to the other parts.
	publish(ctx context.Context) error
	// listPublished returns the set of published log names (see Job.logName), including those from other jobs.
	listPublished(ctx context.Context) (map[string]bool, error)
	// fetch makes the scan logs of all parts available in the local work directory.
	fetch(ctx context.Context) error
	// write creates or replaces the index.
	write(ctx context.Context, content []byte) error
	// clean removes all scan logs.
	clean(ctx context.Context) error
}

var workLayout = owned.Match(`\d+-of-\d+\.(notes|stamp|done)|index-\d+|` + atomicdir.TempFile)

func (j *Job) workDir() string { return cmp.Or(j.WorkDir, job.Dir(j.Out, ".parts")) }

func (j *Job) workFile(part int, extension string) string {
	return slashpath.Join(j.workDir(), fmt.Sprintf("%d-of-%d%s", part, j.Parts, extension))
}

// logName returns the name under which part publishes its scan log. inputsKey is the hash of the job's files and
// options.
func (j *Job) logName(part int, inputsKey string) string {
	return fmt.Sprintf("%d-of-%d-%s", part, j.Parts, inputsKey)
}

// Run scans this process's share of the files, and writes the index if all other parts are done. It reports whether
// the index is complete.
func (j *Job) Run(ctx context.Context) (complete bool, err error) {
	if _, err := source.NewInventory(j.Files, "."); err != nil { // fail early, before the slow scan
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
	j.inputsKey = scanlog.Key(listing, j.describeOptions())
	defer os.Remove(j.workDir()) // succeeds only if the directory is empty
	j.storage = folderStorage{j}
	if source.IsRemote(j.Out) {
		j.storage = objectStorage{j}
	}
	return job.Run(job.Steps{
		Finished: func() (bool, error) { return j.isFinished(ctx) },
		Work:     func() error { return j.scanShare(ctx) },
		Join:     func() (bool, error) { return j.join(ctx) },
		Clean:    func() error { return j.storage.clean(ctx) },
	})
}

// alwaysDescribedOptions lists the fields of format.Options that are part of inputsKey even if they are unset.
var alwaysDescribedOptions = strings.Fields(`Tokens TokenType Documents EndOfText Marker Types CSV Field Orient Refs Classes EveryIndex
	FileNames ImageNames Required Wanted`)

// describeOptions returns the text that represents the options in inputsKey. Indexes store that key, so a new
// option must be omitted unless it is set.
func (j *Job) describeOptions() string {
	var fields []string
	options := j.Options.Format
	options.Choice = format.Choice{} // it has no effect on the rows
	for field, value := range reflect.ValueOf(options).Fields() {
		if slices.Contains(alwaysDescribedOptions, field.Name) || !value.IsZero() {
			fields = append(fields, stabletext.Sprintf("%s:%#v", field.Name, value))
		}
	}
	formatOptions := "format.Options{" + strings.Join(fields, ", ") + "}"
	if revision := csv.NullsRevision(j.Options.Format.CSV); revision > 0 {
		formatOptions += fmt.Sprint(" nulls ", revision)
	}
	if revision := csv.SeparatorRevision(j.Options.Format.CSV); revision > 0 {
		formatOptions += fmt.Sprint(" separator ", revision)
	}
	return stabletext.Sprintf("%s %#v %d %q", formatOptions, j.Options.Retype, j.Options.SkipBad, j.Lengths)
}

func (j *Job) localFiles() (names []string) {
	for _, f := range j.Files {
		if !source.IsRemote(f.Name) {
			names = append(names, f.Name)
		}
	}
	return names
}

func (j *Job) createWorkDir() error { return atomicdir.MkdirAll(j.workDir()) }

// isFinished reports whether a multi-part job has already written the index. It is always false for a single-part
// job, which rebuilds the index on every run.
func (j *Job) isFinished(ctx context.Context) (bool, error) {
	current, err := j.storage.isUpToDate(ctx)
	return current && j.Parts > 1, err
}

func notIndexError(name string) error {
	return fmt.Errorf("cannot overwrite %s, which is not a readable index: %w; choose a different file name",
		name, fs.ErrExist)
}

// scanShare scans this process's share of the files and publishes the scan log. It does nothing if an earlier run has
// already published the log.
func (j *Job) scanShare(ctx context.Context) error {
	if j.Parts == 1 { // join scans everything that is not yet logged
		return nil
	}
	shares, err := j.storage.listPublished(ctx)
	if err != nil || shares[j.logName(j.Part, j.inputsKey)] {
		return err
	}
	if _, err := j.build(ctx, j.Part, j.Parts); err != nil {
		return err
	}
	return j.storage.publish(ctx)
}

// allPublished reports whether every part has published a scan log for the same files and options as j.
func (j *Job) allPublished(ctx context.Context) (bool, error) {
	shares, err := j.storage.listPublished(ctx)
	if err != nil {
		return false, err
	}
	for part := range j.Parts {
		if shares[j.logName(part, j.inputsKey)] {
			continue
		}
		for name := range shares {
			if strings.HasPrefix(name, j.logName(part, "")) {
				j.Options.Notes.Warnf("%s: index part %d/%d was built with different files or options than part %d; "+
					"use the same files and options for all parts, and run the outdated part again", j.Out, part, j.Parts, j.Part)
				break
			}
		}
		return false, nil
	}
	return true, nil
}

func (j *Job) build(ctx context.Context, part, parts int) (*index.Index, error) {
	if err := j.createWorkDir(); err != nil {
		return nil, err
	}
	if err := j.removeStaleLogs(j.workFile(j.Part, ".notes")); err != nil {
		return nil, err
	}
	var otherLogs []string
	if parts == 1 {
		otherLogs = slices.DeleteFunc(workLayout.List(j.workDir()).Files, func(name string) bool { return !strings.HasSuffix(name, ".notes") })
	}
	if err := j.removeStaleLogs(otherLogs...); err != nil {
		return nil, err
	}
	if err := atomicdir.WriteFile(j.workFile(j.Part, ".stamp"), []byte(j.listing+" "+j.stamp), atomicdir.FileOptions{}); err != nil {
		return nil, err
	}
	notes, err := scanlog.Open(j.workFile(j.Part, ".notes"), otherLogs...)
	if err != nil {
		return nil, err
	}
	x, err := (&indexer{Job: j, share: cache.Share{Part: part, Parts: parts, Log: notes}}).build(ctx)
	err = cmp.Or(err, notes.Close())
	if notes.Len() == 0 {
		os.Remove(j.workFile(j.Part, ".notes"))
		os.Remove(j.workFile(j.Part, ".stamp"))
	}
	return x, err
}

// removeStaleLogs removes each named scan log if a data file has since been replaced by one with the same size and
// modification time. The keys in a log cannot detect that kind of change.
func (j *Job) removeStaleLogs(names ...string) error {
	for _, name := range names {
		text, err := disk.ReadFile(strings.TrimSuffix(name, ".notes") + ".stamp")
		if fault.IsStorageFailure(err) { // it may be absent, because a stamp file is optional
			return err
		}
		listing, stamp, _ := strings.Cut(string(text), " ")
		if listing != j.listing || stamp == j.stamp {
			continue
		}
		if err := disk.RemoveAll(name); err != nil {
			return err
		}
	}
	return nil
}

// join builds the index from the scan logs of all parts and writes it, scanning any data that the logs do not cover.
// It returns false if a part has not finished yet.
func (j *Job) join(ctx context.Context) (complete bool, err error) {
	if j.Parts > 1 {
		if done, err := j.allPublished(ctx); !done {
			return false, err
		}
	}
	waiting := func(why string) { j.Options.Progress(progress.Report{Source: j.Path, Waiting: why}) }
	unlock, err := cachedir.Lock{Dir: slashpath.Join(j.workDir(), "lock"), CreateParent: j.createWorkDir, Waiting: waiting}.Acquire(ctx)
	if err != nil {
		return false, err
	}
	defer unlock()
	if j.Parts > 1 {
		if finished, err := j.isFinished(ctx); finished || err != nil { // the previous lock holder may have written the index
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
	x.InputsKey = j.inputsKey
	content, err := x.Encode()
	if err != nil {
		return false, fmt.Errorf("cannot index %s: %w", j.Path, err)
	}
	return true, j.storage.write(ctx, content)
}

// folderStorage implements indexStorage on a shared file system. The processes read each other's scan logs in place,
// from a hidden directory next to the index.
type folderStorage struct{ *Job }

func (j folderStorage) isUpToDate(ctx context.Context) (bool, error) {
	info, err := os.Stat(j.Out)
	isEmptyFile := err == nil && info.Mode().IsRegular() && info.Size() == 0
	if errors.Is(err, fs.ErrNotExist) || isEmptyFile {
		return false, nil
	} else if err != nil {
		return false, err
	}
	if info.Mode().IsRegular() {
		content, err := index.ReadFile(j.Out)
		if fault.IsStorageFailure(err) {
			return false, err
		}
		if !errors.Is(err, index.ErrNotIndex) {
			return err == nil && content.InputsKey == j.inputsKey, context.Cause(ctx)
		}
	}
	return false, notIndexError(j.Out)
}

func (j folderStorage) publish(context.Context) error {
	return atomicdir.WriteFile(j.workFile(j.Part, ".done"), []byte(j.inputsKey), atomicdir.FileOptions{})
}

func (j folderStorage) listPublished(context.Context) (map[string]bool, error) {
	shares := map[string]bool{}
	for part := range j.Parts {
		if made, err := disk.ReadFile(j.workFile(part, ".done")); err == nil {
			shares[j.logName(part, string(made))] = true
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return shares, nil
}

func (j folderStorage) fetch(context.Context) error { return nil }

func (j folderStorage) write(_ context.Context, content []byte) error {
	return atomicdir.WriteFile(j.Out, content, atomicdir.FileOptions{TempDir: j.workDir()})
}

func (j folderStorage) clean(context.Context) error {
	logs := workLayout.List(j.workDir())
	if len(logs.Files) > 0 {
		if err := atomicdir.SyncDir(slashpath.Dir(j.Out)); err != nil {
			return err
		}
	}
	return logs.Remove()
}
