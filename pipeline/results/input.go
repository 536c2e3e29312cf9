package results

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/engine/filesum"
	"github.com/shardfeed/shardfeed/internal/files/resultdir"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/sampler"
)

// maxChecksumBytes limits how much a job reads to compute inputFingerprint.Contents, which delays its start. Tests
// change it.
var maxChecksumBytes int64 = 1 << 30

// inputFingerprint identifies what a job's results are computed from. A cursor alone cannot detect edited rows. The
// exported fields are hashes, and are stored in the file resultdir.Input.
type inputFingerprint struct {
	// Fingerprint covers Config.Fingerprint, and the rows of pipeline.Config.Select, which cursors do not record.
	Fingerprint string `json:"fingerprint"`
	// Listing covers the relative names and the sizes of the files, and the versions of remote files.
	Listing string `json:"listing"`
	// Stamp covers the timestamps of the local files, so it also changes if a file is only copied.
	Stamp string `json:"stamp"`
	// Contents covers the bytes of the local files, and lets a job resume with a copy of them. It is empty if the
	// files are too large, or if one is unreadable.
	Contents string `json:"contents,omitempty"`
	// Options covers the reading options. Releases before v0.13.0 don't store it.
	Options string `json:"options,omitempty"`

	files  []storage.OriginFile
	tables []*storage.Table
}

// newInputFingerprint identifies the input that the pipeline has opened. It returns an error if the files on disk are
// no longer that input. Only rank 0 stores the fingerprint, so the other ranks omit the Stamp.
func newInputFingerprint(ctx context.Context, data *engine.Pipeline, fingerprint string) (in *inputFingerprint, err error) {
	in = &inputFingerprint{Fingerprint: filesum.Hash(fingerprint, data.Config().Select), tables: data.Tables()}
	for _, table := range in.tables {
		in.files = append(in.files, table.Origin().Files...)
	}
	in.Listing, in.Options = filesum.HashListing(in.files), hashReadingOptions(data)
	if data.Config().Rank == 0 {
		if in.Stamp, err = (storage.Origin{Files: in.files}).Stamp(); err != nil {
			return nil, err
		}
	}
	in.Contents = hashContents(ctx, in.files)
	// This check comes last, so that it proves that the hashes describe the opened version.
	if err := in.checkTimestamps(ctx); err != nil {
		return nil, cmp.Or(context.Cause(ctx), fmt.Errorf("the input has changed: %w; open the pipeline again", err))
	}
	return in, context.Cause(ctx)
}

// hashContents returns a hash of the local files' bytes, or "" if they are too large or one is unreadable. An
// unreadable file may be just a bad row, so reporting it is left to the pipeline.
func hashContents(ctx context.Context, files []storage.OriginFile) string {
	if filesum.HashCost(files) > maxChecksumBytes {
		return ""
	}
	contents, err := filesum.HashContents(ctx, files, "", 0, 1)
	if err != nil {
		return ""
	}
	return contents
}

// contentsDiffer reports whether two results of hashContents prove that the files differ.
func contentsDiffer(a, b string) bool { return a != "" && b != "" && a != b }

// checkTimestamps returns an error if a local file was written or replaced after the pipeline was opened.
func (in *inputFingerprint) checkTimestamps(ctx context.Context) error {
	for _, table := range in.tables {
		if err := table.CheckUnchanged(ctx); err != nil {
			return err
		}
	}
	return nil
}

// checkUnchanged returns an error if a local file has changed while the job ran. The pipeline does not always notice
// that, for example in a memory-mapped file.
func (in *inputFingerprint) checkUnchanged(ctx context.Context, dir string) error {
	err := in.checkTimestamps(ctx)
	if err == nil {
		return nil
	}
	if hasSameContents := in.Contents != "" && hashContents(ctx, in.files) == in.Contents; hasSameContents {
		return nil
	}
	return cmp.Or(context.Cause(ctx), fmt.Errorf("the input has changed while the job ran: %w; use an empty output directory, "+
		"or delete %s and run the job again if you are sure that the results are right", err, slashpath.Join(dir, resultdir.Input)))
}

// invalidListing replaces the stored Listing if the results may come from two versions of the input.
const invalidListing = "changed"

// invalidate makes the job in dir impossible to resume, even after the original input is restored.
func (in *inputFingerprint) invalidate(dir *directory) error {
	if err := dir.checkOwner(); err != nil {
		return err
	}
	return dir.writeJSON(resultdir.Input, inputFingerprint{Listing: invalidListing})
}

// verify returns an error if dir contains results that were computed from a different input.
func (in *inputFingerprint) verify(dir *directory) error {
	var saved inputFingerprint
	if err := dir.readJSON(resultdir.Input, &saved); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	change := in.describeChange(saved)
	if change == "" || !dir.committed.hasSteps() {
		return nil
	}
	advice := "restore the input or use an empty output directory"
	if saved.Listing == invalidListing {
		change, advice = "a file was modified during an earlier run", "use an empty output directory"
	}
	return fmt.Errorf("the input has changed since the job in %s began: %s; %s, or delete %s if you are sure that the "+
		"committed results are still right", dir.name, change, advice, dir.path(resultdir.Input))
}

// describeChange returns a message that explains how the input differs from saved, or "" if it is unchanged.
func (in *inputFingerprint) describeChange(saved inputFingerprint) string {
	hasContents := in.Contents != "" && saved.Contents != ""
	switch {
	case in.Listing != saved.Listing:
		return "a file was added, removed, renamed or modified"
	case in.Fingerprint != saved.Fingerprint:
		return "the model or other settings differ (results.Config.Fingerprint or pipeline.Config.Select)"
	case saved.Options != "" && in.Options != saved.Options:
		return "the reading options differ (shards.Options such as MaxLength, or pipeline.Config.Images)"
	case saved.Options == "" && slices.ContainsFunc(in.tables, isCorrected):
		return "shardfeed v0.12.0 or earlier began the job, and read wrong rows or labels from the input"
	case contentsDiffer(in.Contents, saved.Contents):
		return "a file was modified"
	case !hasContents && in.Stamp != saved.Stamp:
		return "a file has a new timestamp, so it was modified or copied"
	}
	return ""
}

func isCorrected(t *storage.Table) bool { return t.Traits().Corrections != nil }

// cursorAfter returns the position of data after the given step. It omits the pipeline's fingerprint of the files,
// because inputFingerprint covers all their contents.
func cursorAfter(data *engine.Pipeline, step int) sampler.Cursor {
	c := data.Cursor(batch.Step{Index: step})
	c.Order = fingerprint.Trim(c.Order)
	return c
}
