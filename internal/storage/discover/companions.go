package discover

// This file handles the files that accompany a dataset's data, such as a sample submission or a list of a split's images.

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// companionWords contains the words that mark a file as a description of the data, as in label_names.csv.
var companionWords = strings.Fields("categories classes description dictionary info label labels mapping meta metadata schema vocab")

// isCompanion reports whether the relative path rel suggests a file that is not data itself.
func isCompanion(rel string) bool {
	isMark := func(word string) bool {
		return slices.Contains(companionWords, word) || slices.Contains(reportWords, word)
	}
	return all.IsSubmission(rel) || slices.ContainsFunc(splitname.Words(rel), isMark)
}

// doubtCompanions records a doubt if the files that are read only accompany the data, which is among the other files of
// their config.
func (s *search) doubtCompanions(read, config []source.File) {
	if len(read) == 0 || len(read) == len(config) {
		return
	}
	if !slices.ContainsFunc(read, func(f source.File) bool { return !all.IsSubmission(f.Name) }) {
		s.doubtSubmission(read, filelist.Subtract(config, read))
	} else if format.InMetaDir(read[0]) {
		samples := format.FilterByName(config, format.MemoizeByExt(format.IsMediaFile))
		if advice := all.AdviseListedSamples(samples, read); advice != "" {
			s.doubt(note.Doubt{
				Cause:  fmt.Sprintf("%s: the rows would come from a list of a split, and not from samples such as %s", s.path, samples[0].Name),
				Files:  namesOf(read),
				Advice: advice,
			})
		}
	}
}

// doubtSubmission records a doubt if some of the files that are unread beside the submissions are named like training data.
func (s *search) doubtSubmission(submissions, unread []source.File) {
	training := source.Filter(unread, func(f *source.File) bool { return isData(*f) && splitname.Has(s.relPath(*f), "train") })
	if len(training) == 0 {
		return
	}
	s.doubt(note.Doubt{
		Cause:  fmt.Sprintf("%s: the rows would come from a sample submission, and not from %s", s.path, training[0].Name),
		Files:  namesOf(submissions),
		Advice: "unpack the training data, or convert it to a supported format, and open that",
	})
}

// doubtHiddenMedia records a doubt if the files that are read, in format f, are tables that hide the audio or video among the
// selected files. Tables that are named after their split, like those of Common Voice, do not hide the clips of all splits.
func (s *search) doubtHiddenMedia(ctx context.Context, f *format.Format, read, selected []source.File) {
	const maxExamples = 10
	isSplitTable := s.selectsSplits() && len(read) > 0 && splitname.HasAny(s.relPath(read[0]))
	clips := source.Filter(filelist.Subtract(selected, read), func(file *source.File) bool {
		medium := format.MediaTypeOf(file.Name)
		return medium != nil && medium != format.ImageMedia && (!isSplitTable || splitname.HasAny(s.relPath(*file)))
	})
	if !f.IsTable() || s.Format.Format != "" || len(read) == 0 || len(clips) < len(read) {
		return
	}
	_, hasReadme := s.lookupFile("README.md")
	mayHaveClasses := slices.ContainsFunc(clips, func(clip source.File) bool { return path.Dir(clip.Name) != path.Dir(clips[0].Name) })
	if len(clips) <= maxExamples && (hasReadme || !mayHaveClasses) {
		nameOf := path.Base
		if len(clips) > 1 && !hasReadme { // a table may list its clips without their extension
			nameOf = func(name string) string { return format.TrimExt(path.Base(name)) }
		}
		head, _ := format.Head(ctx, read[0]) // runSearch reports a storage failure
		if !slices.ContainsFunc(clips, func(clip source.File) bool { return bytes.Contains(head, []byte(nameOf(clip.Name))) }) {
			return // the clips merely illustrate the table
		}
	}
	s.doubt(note.Doubt{
		Cause: fmt.Sprintf("%s: the rows would come from the table %s, and would lack the %s files", s.path, read[0].Name, format.MainMediaType(clips).Column),
		Advice: fmt.Sprintf("to read those files, open %s; to read them with the table's columns, replace the table with %smetadata.csv, "+
			"which must list their relative paths in the column file_name", format.SuggestByExt(clips, selected), s.base),
		Files: namesOf(clips), AreOmitted: true,
	})
}
