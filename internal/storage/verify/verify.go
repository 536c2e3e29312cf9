// Package verify reads every file of a dataset, and reports those that are corrupt or that disagree with the others.
package verify

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Problem mirrors shards.Problem, which documents the fields that both have.
type Problem struct {
	File  string
	Batch int
	Err   error
}

// String implements shards.Problem.String.
func (p Problem) String() string {
	p.File = redact.Path(p.File)
	if p.Batch < 0 {
		return fmt.Sprintf("%s: %v", p.File, p.Err)
	}
	return fmt.Sprintf("%s: record batch %d: %v", p.File, p.Batch, p.Err)
}

// Totals counts the files and rows that Dataset has read.
type Totals struct{ Files, Bad, Rows int }

// Dataset implements shards.Verify. It uses Options.Warn and the options that select files and control decoding.
// It reads all splits and configs, unless the options select specific ones.
func Dataset(path string, opts storage.Options, decode func(image []byte) error, report func(Problem)) (sum Totals, err error) {
	opts = opts.WithDefaults()
	if opts.Context, err = inflight.With(opts.Context); err != nil {
		return sum, err
	}
	ctx := source.With(opts.Context, "", opts.Warn)
	defer source.Release(ctx)
	user := opts.Notes
	notes, collected := user.Collect()
	opts.Notes, opts.Warn = notes, notes.Warn
	isBad := map[string]bool{}
	record := func(p Problem) {
		isBad[p.File] = true
		report(p)
	}
	discoverOpts := opts.DiscoverOptions()
	discoverOpts.Verifying = true
	all, err := discover.FindAll(ctx, path, discoverOpts)
	for _, found := range all {
		if found.Index != nil {
			if _, err = found.Index.ReadLengths(ctx); err == nil {
				sum, err = verifyIndex(ctx, redact.Path(path), found.Index, opts, decode, record)
			}
			break
		}
		v := verifySubset(ctx, notes, redact.Path(path), found, opts.CacheOptionsFor(found).Format, decode, record)
		for _, doubt := range found.Doubts {
			v.Bad++
			report(newFileProblem(redact.Path(path), doubt))
		}
		listed := 0
		for _, rows := range found.Counts {
			listed += rows
		}
		if found.Counts != nil && v.Bad == 0 && v.Rows != listed {
			notes.Add(note.Mismatch(redact.Path(path), "the row counts in the dataset's shard list",
				fmt.Sprintf("found %d rows instead of %d", v.Rows, listed)))
		}
		if _, err := found.HistogramLoader(ctx, notes)(ctx); err != nil {
			v.Files, v.Bad = v.Files+1, v.Bad+1
			report(newArrowProblem(path, err))
		}
		sum = Totals{sum.Files + v.Files, sum.Bad + v.Bad, sum.Rows + v.Rows}
	}
	for _, n := range collected() {
		if n.Kind == note.KindMismatch && !isBad[n.File] {
			sum.Bad++
			record(newFileProblem(n.File, errors.New(n.Text)))
		} else {
			user.Add(n)
		}
	}
	return sum, err
}

// verifySubset verifies the files of one dataset config (subset), and calls report for each problem.
func verifySubset(
	ctx context.Context, notes note.Sink, path string, found *discover.Found, opts format.Options, decode func([]byte) error, report func(Problem),
) Totals {
	names := found.Shards
	if names == nil {
		return verifyWithInference(ctx, notes, path, found.Format, &format.Set{Files: found.Files, Options: opts}, decode, report)
	}
	files := map[string][]source.File{}
	for i, f := range found.Files {
		files[f.Name] = found.Files[i : i+1]
	}
	v := Totals{Files: len(names)}
	reportBad := func(name string, err error) {
		v.Bad++
		report(newArrowProblem(name, err))
	}
	for _, err := range found.Manifests.CheckComplete(names) {
		reportBad(path, err)
	}
	for _, u := range found.Unlisted {
		if filepath.Ext(u.File) == ".arrow" && slashpath.Dir(u.File) == slashpath.Dir(u.Index) {
			v.Files++
			reportBad(u.File, fmt.Errorf("file is not listed in %s, so its rows are not part of the dataset; "+
				"move the file to a different directory, or remove the index file", u.Index))
		}
	}
	var first string       // the first good shard
	var want []batch.Field // the columns of the first good shard
	for _, name := range names {
		fields, rows, partial, err := mapped.Check(name, found.Manifests, decode)
		if err == nil && partial {
			verifyByDecoding(ctx, notes, name, arrow.Format, &format.Set{Files: files[name], Options: opts}, nil, func(p Problem) { err = p.Err })
		}
		if errors.Is(err, ipcfile.ErrEncoding) && mapped.NeedsDecoding(name, found.Manifests) {
			if f, file, unknown := discover.DetectFormat(ctx, notes, name, files[name], opts); unknown == nil { // otherwise err is reported
				if d := verifyByDecoding(ctx, notes, name, f, &format.Set{Files: file, Options: opts}, decode, func(Problem) {}); d.Bad == 0 && d.Rows > 0 {
					v.Rows += d.Rows
					continue
				}
			}
		}
		if err == nil && first != "" {
			err = schema.CheckSameFields(first, want, name, fields)
		}
		v.Rows += rows
		if err != nil {
			reportBad(name, err)
		} else if first == "" {
			first, want = name, fields
		}
	}
	return v
}

func newArrowProblem(file string, err error) Problem {
	var at *ipcfile.Error
	if errors.As(err, &at) {
		return Problem{at.File, at.Batch, at.Err}
	}
	return Problem{file, -1, err}
}
