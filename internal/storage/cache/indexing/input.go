package indexing

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// CheckInput returns an error if j cannot index the files in found, and warns about what the index cannot record.
func (j *Job) CheckInput(found *discover.Found, warn func(string)) error {
	if found.Index != nil {
		return fmt.Errorf("shards: %s is already an index; specify the path of the data files instead", j.Path)
	} else if found.WouldReadAsData(j.Out) {
		return fmt.Errorf("shards: index file %s would be mistaken for a data file of %s; "+
			"use the extension .index, or a different directory", j.Out, j.Path)
	} else if slices.ContainsFunc(found.Files, source.File.HasSecret) {
		warn(j.Path + ": the data URL has a password or query string, which will not be saved in the index; " +
			"upload the index to the same host as the data, and open it with the same password or query string")
	}
	if source.IsRemote(j.Out) && len(found.Files) > 0 && !strings.HasPrefix(found.Files[0].Name, bucketPrefix(j.Out)) {
		advice := "upload the data next to the index"
		if source.IsRemote(found.Files[0].Name) { // copying the files changes their ETags
			advice = "copy the data to that bucket and index the copy"
		}
		warn(j.Out + ": an index in object storage can only refer to files in the same bucket; " + advice + ", or open a local copy of the index")
	}
	if slices.ContainsFunc(found.Files, func(f source.File) bool { return f.Tag == "" }) {
		warn(j.Path + ": the index cannot detect file changes that keep the same size, " +
			"because the server sends no ETag or Last-Modified header; " +
			"to record checksums, index a local copy of the data and upload that index")
	}
	return nil
}

// bucketPrefix returns the scheme and bucket of url with a trailing slash, such as "s3://bucket/".
func bucketPrefix(url string) string { return strings.Join(strings.SplitAfter(url, "/")[:3], "") }

// UseArrowFiles sets up j to index local Arrow files with the same order and shard boundaries that storage.Open uses
// when it memory-maps them. The caller must close any returned table, even on error. While the table is open, an s3fs
// mount keeps the data that it has fetched.
func (j *Job) UseArrowFiles(ctx context.Context, found *discover.Found) (*mapped.Table, error) {
	j.Format = arrow.Format
	if err := errors.Join(found.Manifests.CheckComplete(found.Shards)...); err != nil {
		return nil, err
	}
	t, err := mapped.Open(ctx,
		mapped.Files{Names: found.Shards, Indexes: found.Manifests, Partial: true},
		mapped.Options{Selection: schema.Selection{Nulls: true}})
	if errors.Is(err, ipcfile.ErrEncoding) || errors.Is(err, ipcfile.ErrUnsupported) {
		return nil, nil
	} else if err != nil {
		return nil, err
	} else if j.Options.ConvertsColumns() { // Open also decodes these files instead of mapping them
		return t, nil
	}
	j.Files, j.Shards = found.LookUp(found.Shards), t.Rows()
	if found.Counts != nil {
		j.Options.Counts = j.Shards
	}
	for i, name := range found.Shards {
		if j.Files[i].Name == "" {
			return t, fmt.Errorf("shards: cannot index hidden file %s; rename the file", name)
		}
		if found.Counts != nil {
			sum, _ := strconv.ParseUint(found.Manifests.ByDir[slashpath.Dir(name)].Find(name).CRC32C, 16, 32) // already validated
			j.Checksums = append(j.Checksums, uint32(sum))
		}
	}
	return t, nil
}
