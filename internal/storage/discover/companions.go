package discover

// This file handles the files that accompany a dataset's data, such as a sample submission or a list of a split's images.

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// companionWords contains the words that mark a file as a description of the data, as in label_names.csv.
var companionWords = strings.Fields("categories classes description dictionary info label labels mapping meta metadata schema vocab")

// isCompanion reports whether the relative path rel suggests a file that is not data itself.
func isCompanion(rel string) bool {
	isMark := func(word string) bool {
		return slices.Contains(companionWords, word) || slices.Contains(reportWords, word)
	}
	return isSubmission(rel) || slices.ContainsFunc(splitname.Words(rel), isMark)
}

// isSubmission reports whether a file is named like the template for a competition's answers, such as sampleSubmission.csv.
func isSubmission(name string) bool {
	return slices.ContainsFunc(splitname.Words(path.Base(name)), func(word string) bool { return strings.HasSuffix(word, "submission") })
}

// doubtCompanions records a doubt if the files that are read only accompany the data, which is among the other files of
// their config.
func (s *search) doubtCompanions(read, config []source.File) {
	if len(read) == 0 || len(read) == len(config) {
		return
	}
	if !slices.ContainsFunc(read, func(f source.File) bool { return !isSubmission(f.Name) }) {
		s.doubtSubmission(read, filelist.Subtract(config, read))
	} else if format.InMetaDir(read[0]) {
		samples := format.FilterByName(config, format.MemoizeByExt(format.IsMediaFile))
		if advice := all.AdviseListedSamples(samples, read); advice != "" {
			s.doubt(format.Doubt{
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
	advice := "unpack the training data, or convert it to a supported format, and open that"
	if name := training[0].Name; len(training) == 1 && format.Ext(name) == ".zip" && path.Ext(format.TrimExt(name)) == "" {
		advice = fmt.Sprintf("to read the training data, open '%s'", s.escape(name))
	}
	s.doubt(format.Doubt{
		Cause:  fmt.Sprintf("%s: the rows would come from a sample submission, and not from %s", s.path, training[0].Name),
		Files:  namesOf(submissions),
		Advice: advice,
	})
}
