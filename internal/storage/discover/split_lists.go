package discover

// This file detects datasets whose splits are defined by lists that shardfeed does not read, such as the train.txt and
// val.txt of Pascal VOC.

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

var (
	// listExts contains the extensions of files that may list samples.
	listExts = append(strings.Fields(".txt .lst .list .csv .tsv .json .jsonl .parquet .mat .npy .pkl .xlsx"), "")
	// listWords contains the words that, with a split keyword, make up the name of a list, as in testing_list.txt.
	listWords = strings.Fields("file filenames files id ids idx index indices labels list lists names partition partitions splits")
	// reportWords contains the words that mark the output of a training run, as in eval_results.json.
	reportWords = strings.Fields("acc accuracy args config history log logs loss losses metrics pred predictions preds report result results scores stats")
)

// doubtSplitLists raises a doubt if some of the unread files seem to assign the rows to splits, although all rows are read
// as training data.
func (s *search) doubtSplitLists(unread []source.File, filePerSample bool) {
	var candidates []source.File
	for _, f := range unread {
		if rel := s.relPath(f); (mayHaveKeyword(rel) || mayNameSplitList(rel)) && mayBeList(f) {
			candidates = append(candidates, f)
		}
	}
	lists := s.findListPair(candidates)
	// In a directory such as val/, a single list describes the samples instead of dividing them.
	if lists == nil && filePerSample && !isSplitDirName(path.Base(s.absoluteBase())) {
		lists = namesOf(source.Filter(candidates, func(f *source.File) bool { return listsHeldOutSamples(path.Base(f.Name)) }))
	}
	if len(lists) == 0 {
		return
	}
	advice := "to read the training files alone, select them with a pattern or list them in braces"
	if filePerSample {
		advice = "to read the training files alone, add a metadata.csv that lists them in the column file_name, with their labels in another column; " +
			`to read any split with its classes, set Options.Split to "all", include file_name in Options.Columns, and select the listed rows`
	}
	s.doubt(note.Doubt{
		Cause:        s.path + ": all rows would be read as training data, but files that shardfeed does not read seem to list several splits",
		Files:        lists,
		Advice:       advice,
		MayBeHeldOut: true,
	})
}

// mayNameSplitList is a fast pre-check for a name such as splits.json.
func mayNameSplitList(name string) bool { return strings.Contains(name, "plit") }

// mayBeList reports whether the name of f is compatible with a list of samples.
func mayBeList(f source.File) bool {
	isReportWord := func(word string) bool { return slices.Contains(reportWords, word) }
	return isData(f) && slices.Contains(listExts, format.Ext(f.Name)) && !slices.ContainsFunc(splitname.Words(path.Base(f.Name)), isReportWord)
}

// findListPair returns two paths among files that differ only in that one names training data and the other held-out
// data. It returns nil if there are none.
func (s *search) findListPair(files []source.File) []string {
	relPaths := make([]string, len(files))
	for i, f := range files {
		relPaths[i] = s.relPath(f)
	}
	compounds := findCompoundNames(relPaths, nil)
	var mixture splitname.Mixture
	originals := map[string]string{}
	for _, rel := range relPaths {
		respelled := compounds.respell(rel)
		originals[respelled] = rel
		if training, heldOut, found := mixture.Add(respelled); found {
			return []string{s.base + cmp.Or(originals[training], training), s.base + cmp.Or(originals[heldOut], heldOut)}
		}
	}
	return nil
}

// listsHeldOutSamples reports whether a file's name alone says that it lists held-out samples, like test.txt,
// validation_list.txt, train_test_split.txt or splits.json.
func listsHeldOutSamples(name string) bool {
	stem, _, _ := strings.Cut(name, ".")
	isHeldOut := false
	for _, word := range splitname.Words(stem) {
		split := splitname.Denoted(strings.TrimSuffix(word, "list"))
		switch {
		case split != "" && split != "train", word == "split", word == "splits":
			isHeldOut = true
		case split == "" && splitname.Topic(word) != "" && !slices.Contains(listWords, word):
			return false
		}
	}
	return isHeldOut
}
