package results

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"github.com/shardfeed/shardfeed/pipeline"
	"github.com/shardfeed/shardfeed/pipeline/internal/filesum"
	"github.com/shardfeed/shardfeed/shards"
)

// maxChecksumBytes limits how much a job reads to compute inputFingerprint.Contents, which delays its start. Tests
// change it.
var maxChecksumBytes int64 = 1 << 30

// inputFingerprint identifies what a job's results are computed from. A cursor alone cannot detect edited rows. The
// exported fields are hashes, and are stored in the file inputName.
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

	files []shards.OriginFile
}

// newInputFingerprint hashes the pipeline's file list and row selection, and the user-supplied fingerprint. It does
// not hash file timestamps or contents, because only rank 0 needs those.
func newInputFingerprint(data *pipeline.Pipeline, fingerprint string) *inputFingerprint {
	in := &inputFingerprint{Fingerprint: filesum.Hash(fingerprint, data.Config().Select)}
	for _, table := range data.Tables() {
		in.files = append(in.files, table.Origin().Files...)
	}
	in.Listing = filesum.HashListing(in.files)
	return in
}

// verify returns an error if dir contains results that were computed from a different input. As a side effect, it
// adds hashes of the local files' timestamps and contents to the fingerprint.
func (in *inputFingerprint) verify(ctx context.Context, dir *directory) error {
	var saved inputFingerprint
	err := dir.readJSON(inputName, &saved)
	isRecorded := !errors.Is(err, fs.ErrNotExist)
	if isRecorded && err != nil {
		return err
	}
	if err := in.hashLocalFiles(ctx, saved); err != nil {
		return err
	}
	if !isRecorded || !dir.committed.hasSteps() {
		return nil
	}
	if change := in.describeChange(saved); change != "" {
		return fmt.Errorf("the input has changed since the job in %s began: %s; restore the input or use an empty output "+
			"directory, or delete %s if you are sure that the committed results are still right", dir.name, change, dir.path(inputName))
	}
	return nil
}

// hashLocalFiles adds hashes of the local input files' timestamps and contents to the fingerprint. The contents are
// skipped if they are too large or unreadable. If the timestamps match the saved fingerprint, its content hash is
// reused.
func (in *inputFingerprint) hashLocalFiles(ctx context.Context, saved inputFingerprint) (err error) {
	if in.Stamp, err = (shards.Origin{Files: in.files}).Stamp(); err != nil {
		return err
	}
	if in.Stamp == saved.Stamp {
		in.Contents = saved.Contents
		return nil
	}
	if filesum.HashCost(in.files) > maxChecksumBytes {
		return nil
	}
	// An unreadable file may be just a bad row, so reporting it is left to the pipeline.
	if contents, err := filesum.HashContents(ctx, in.files, "", 0, 1); err == nil {
		in.Contents = contents
	}
	return context.Cause(ctx)
}

// describeChange returns a message that explains how the input differs from saved, or "" if it is unchanged.
func (in *inputFingerprint) describeChange(saved inputFingerprint) string {
	switch {
	case in.Listing != saved.Listing:
		return "a file was added, removed, renamed or modified"
	case in.Fingerprint != saved.Fingerprint:
		return "the model or other settings differ (results.Config.Fingerprint or pipeline.Config.Select)"
	case in.Stamp == saved.Stamp:
		return ""
	case in.Contents == "" || saved.Contents == "":
		return "a file has a new timestamp, so it was modified or copied"
	case in.Contents != saved.Contents:
		return "a file was modified"
	}
	return ""
}
