package storage

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/cache/indexing"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// IndexOptions mirrors shards.IndexOptions, which documents the fields that both have.
type IndexOptions struct {
	Options
	Part, Parts int
	Lengths     []string
}

// WriteIndex implements shards.WriteIndex.
func WriteIndex(path, file string, opts IndexOptions) (complete bool, err error) {
	if err := disk.CheckTarget(file); err != nil {
		return false, fmt.Errorf("shards: %w", err)
	}
	job := indexing.Job{Path: redact.Path(path), Out: file, Part: opts.Part, Parts: cmp.Or(opts.Parts, 1), Lengths: opts.Lengths}
	if job.Part < 0 || job.Part >= job.Parts {
		return false, fmt.Errorf("shards: part %d is out of range for %d parts (parts are numbered from 0)", job.Part, job.Parts)
	} else if file == "" || strings.HasSuffix(file, "/") {
		return false, fmt.Errorf("shards: cannot write the index to %q: the path must include a file name", redact.Path(file))
	}
	o := opts.Options
	if source.IsRemote(file) {
		if job.WorkDir, err = prepareUpload(file, o); err != nil {
			return false, fmt.Errorf("shards: %w", err)
		}
	}
	defer o.startProgressMonitor(path)()
	o.Columns = nil
	o.Matrices = nil
	o.Whole = false
	found, err := findFilesFor(path, &o, forIndex)
	if err == nil && source.IsRemote(file) {
		if !source.IsRemote(path) {
			err = o.prepareRemoteAccess()
		}
		source.AssumeReachable(o.Context, file) // prepareUpload has already reached the server
	}
	defer source.Release(o.Context)
	if err != nil {
		return false, err
	} else if err := job.CheckInput(found, o.Warn); err != nil {
		return false, err
	}
	defer source.TrimCache(o.Context, o.CacheSize)
	defer o.useBucketCopies(path, found, forIndex)()
	if err := o.inheritFromTrainingSplit(path, found, forIndex); err != nil {
		return false, err
	}
	job.Corrections = correction.Texts(o.corrections())
	job.Format = found.Format
	job.Files = found.Files
	job.Options = retypedCacheOptions(found, o, o.retypeOptionsFor(found))
	if found.Shards != nil {
		t, err := job.UseArrowFiles(o.Context, found)
		if t != nil {
			defer t.Close()
		}
		if err != nil {
			return false, err
		}
	}
	if job.StoredLengths, err = discover.Histograms(o.Context, o.Notes, found.ArrowFiles()); err != nil {
		return false, err
	}
	if complete, err = job.Run(o.Context); err != nil && !strings.HasPrefix(err.Error(), "shards: ") {
		err = fmt.Errorf("shards: %w", err)
	}
	return complete, err
}

// prepareUpload checks that an index can be written to url, and returns the local directory in which the indexing job
// records its progress.
func prepareUpload(url string, o Options) (dir string, err error) {
	root, err := cachedir.Root(o.Cache)
	if err != nil {
		return "", err
	}
	if err := cachedir.Create(root); err != nil {
		return "", err
	}
	o = o.WithDefaults()
	ctx := source.With(o.Context, "", o.Warn)
	defer source.Release(ctx)
	return slashpath.Join(root, "indexing", scanlog.Key(url)), indexing.CheckURL(ctx, url)
}
