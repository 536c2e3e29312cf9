package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/cachedir"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage/cache/indexing"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/index/scanlog"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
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
	} else if found.Index != nil {
		return false, fmt.Errorf("shards: %s is already an index; specify the path of the data files instead", job.Path)
	} else if found.WouldReadAsData(file) {
		return false, fmt.Errorf("shards: index file %s would be mistaken for a data file of %s; "+
			"use the extension .index, or a different directory", file, job.Path)
	} else if slices.ContainsFunc(found.Files, source.File.HasSecret) {
		o.Warn(job.Path + ": the data URL has a password or query string, which will not be saved in the index; " +
			"upload the index to the same host as the data, and open it with the same password or query string")
	}
	if source.IsRemote(file) && len(found.Files) > 0 && !strings.HasPrefix(found.Files[0].Name, bucketPrefix(file)) {
		advice := "upload the data next to the index"
		if source.IsRemote(found.Files[0].Name) { // copying the files changes their ETags
			advice = "copy the data to that bucket and index the copy"
		}
		o.Warn(file + ": an index in object storage can only refer to files in the same bucket; " + advice + ", or open a local copy of the index")
	}
	if slices.ContainsFunc(found.Files, func(f source.File) bool { return f.Tag == "" }) {
		o.Warn(job.Path + ": the index cannot detect file changes that keep the same size, " +
			"because the server sends no ETag or Last-Modified header; " +
			"to record checksums, index a local copy of the data and upload that index")
	}
	defer source.TrimCache(o.Context, o.CacheSize)
	defer o.useBucketCopies(path, found, forIndex)()
	if err := o.inheritFromTrainingSplit(path, found, forIndex); err != nil {
		return false, err
	}
	job.Corrections = o.corrections()
	job.Format = found.Format
	job.Files = found.Files
	job.Options = retypedCacheOptions(found, o, o.retypeOptionsFor(found))
	if found.Shards != nil {
		t, err := configureArrowJob(o.Context, &job, found)
		if t != nil {
			defer t.Close()
		}
		if err != nil {
			return false, err
		}
	}
	if job.StoredLengths, err = discover.Histograms(o.Context, found.ArrowFiles()); err != nil {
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
	o = o.withDefaults()
	ctx := source.With(o.Context, "", o.Warn)
	defer source.Release(ctx)
	return slashpath.Join(root, "indexing", scanlog.Key(url)), indexing.CheckURL(ctx, url)
}

// bucketPrefix returns the scheme and bucket of url with a trailing slash, such as "s3://bucket/".
func bucketPrefix(url string) string { return strings.Join(strings.SplitAfter(url, "/")[:3], "") }

// configureArrowJob sets up job to index local Arrow files with the same order and shard boundaries that Open uses
// when it memory-maps them. The caller must close any returned table, even on error. While the table is open, an s3fs
// mount keeps the data that it has fetched.
func configureArrowJob(ctx context.Context, job *indexing.Job, found *discover.Found) (*mapped.Table, error) {
	job.Format = arrow.Format
	if err := errors.Join(found.Manifests.CheckComplete(found.Shards)...); err != nil {
		return nil, err
	}
	t, err := mapped.Open(ctx,
		mapped.Files{Names: found.Shards, Indexes: found.Manifests, Partial: true},
		mapped.Options{Selection: schema.Selection{Nulls: true}})
	if errors.Is(err, ipcfile.ErrEncoding) || errors.Is(err, ErrUnsupported) {
		return nil, nil
	} else if err != nil {
		return nil, err
	} else if job.Options.ConvertsColumns() { // Open also decodes these files instead of mapping them
		return t, nil
	}
	job.Files, job.Shards = lookUpFiles(found, found.Shards), t.Rows()
	if found.Counts != nil {
		job.Options.Counts = job.Shards
	}
	for i, name := range found.Shards {
		if job.Files[i].Name == "" {
			return t, fmt.Errorf("shards: cannot index hidden file %s; rename the file", name)
		}
		if found.Counts != nil {
			sum, _ := strconv.ParseUint(found.Manifests.ByDir[slashpath.Dir(name)].Find(name).CRC32C, 16, 32) // already validated
			job.Checksums = append(job.Checksums, uint32(sum))
		}
	}
	return t, nil
}
