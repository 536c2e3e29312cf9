package discover

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/index"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// ErrEmpty is the error for a file that is unexpectedly empty. See [IsUnexpectedlyEmpty].
var ErrEmpty = errors.New("the file has 0 bytes and may be an incomplete copy; " +
	"copy it again, or remove it if it is meant to be empty")

// neverEmptyExts lists the extensions of formats that always have a header or footer, so a valid file cannot be
// empty.
var neverEmptyExts = slices.Concat(compressionExts, []string{".tgz", ".tar"}, randomAccessExts)

// randomAccessExts lists the extensions of formats whose readers fail on an empty file.
var randomAccessExts = strings.Fields(".zip .parquet .arrow .feather .npy .npz")

// IsUnexpectedlyEmpty reports whether f has 0 bytes although its format requires a header or footer, as can happen
// after a failed download or on a full disk. Uncompressed text, JSON Lines and TFRecord files may legitimately be
// empty.
func IsUnexpectedlyEmpty(f source.File) bool {
	return f.Size == 0 && !f.Absent() && slices.Contains(neverEmptyExts, strings.ToLower(path.Ext(f.Name)))
}

// checkEmptyFiles raises a doubt if some of d.Files are unexpectedly empty. Sequential formats read such a file as
// zero rows. The others fail on it, so it is removed from d if the user has asked for every file that can be read.
func (s *search) checkEmptyFiles(d *Found, f *format.Format) {
	empty := source.Filter(d.Files, func(f *source.File) bool { return IsUnexpectedlyEmpty(*f) })
	if len(empty) == 0 {
		return
	}
	isUnreadable := slices.Contains(randomAccessExts, strings.ToLower(path.Ext(empty[0].Name)))
	isListed := f.HasManifest || len(d.Manifests.ByDir) > 0
	if isUnreadable && (isListed || len(empty) == len(d.Files) || s.SkipBad > 0) {
		return // the reader reports the file, or counts it as bad
	}
	doubt := note.Doubt{
		Cause:  empty[0].Name + " has 0 bytes and may be an incomplete copy, so rows would be missing",
		Advice: "copy it again, or remove it if it is meant to be empty",
	}
	if len(empty) > 1 {
		doubt.Files = namesOf(empty)
	}
	s.doubt(doubt)
	if isUnreadable && s.Split == EveryFile {
		d.Files = filelist.Subtract(d.Files, empty)
		isEmpty := filelist.AddNames(nil, empty)
		d.Shards = slices.DeleteFunc(d.Shards, func(name string) bool { return isEmpty[name] })
	}
}

// warnEmptyFiles warns about files that are unexpectedly empty.
func warnEmptyFiles(notes note.Sink, files []source.File) {
	emptied := source.Filter(files, func(f *source.File) bool { return IsUnexpectedlyEmpty(*f) })
	if len(emptied) == 0 {
		return
	}
	message := fmt.Sprintf("%s is corrupt, so no rows are read from it: %v", emptied[0].Name, ErrEmpty)
	if len(emptied) > 1 {
		message += fmt.Sprintf(" (%d files have 0 bytes; run shardfeed verify to list them)", len(emptied))
	}
	notes.Warn(message)
}

// warnEmptyFilesInIndex warns about unexpectedly empty files listed in the index x.
func warnEmptyFilesInIndex(notes note.Sink, x *index.Index) {
	var empty []source.File
	for i, size := range x.Files.Sizes {
		if size == 0 {
			empty = append(empty, source.File{Name: x.Files.Names[i]})
		}
	}
	warnEmptyFiles(notes, empty)
}
