package discover

// This file handles the samples without a class in a split that has classes, which would become rows without a label.

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// findUnlabeled returns the names of the samples that have no class, although others of their split have one. A value is
// true if the sample lies directly beside class directories.
func findUnlabeled(samples splitFiles, classes map[string]class) map[string]bool {
	unlabeled := map[string]bool{}
	for _, files := range samples {
		classRoots := map[string]bool{}
		for _, f := range files {
			if c := classes[f.Name]; c.name != "" {
				classRoots[c.root] = true
			}
		}
		for _, f := range files {
			if c := classes[f.Name]; c.name == "" && len(classRoots) > 0 {
				unlabeled[f.Name] = classRoots[c.root]
			}
		}
	}
	return unlabeled
}

// checkUnlabeled skips a few stray samples beside the classes of d, as torchvision's ImageFolder does. For any other
// samples without a class, it records a doubt.
func (s *search) checkUnlabeled(d *Found, found classSets) {
	if len(found.unlabeled) == 0 || s.Split == EveryFile || s.isExplicitFileList() {
		return
	}
	labeled := filelist.ExcludeNames(d.Files, filelist.AddNames(nil, found.unlabeled))
	samples := d.Format.RowFiles(found.unlabeled)
	const minStrays, samplesPerStray = 3, 100
	areFew := len(samples) <= max(minStrays, len(labeled)/samplesPerStray) && len(samples) < len(labeled)
	if areFew && len(d.Classes) > 1 && !found.hasUnlabeledDir {
		d.Files, s.unread = labeled, slices.Concat(s.unread, source.Sorted(found.unlabeled))
		s.Notes.Correct(correction.StrayFile)
	} else if s.readsLabels() {
		advice := "to read all samples without labels, omit label from Options.Columns"
		if !format.IsSmallMinority(len(labeled), len(d.Files)) {
			advice = s.advisePattern("the samples with a class", labeled, "move the others away") + "; " + advice
		}
		s.doubt(note.Doubt{
			Cause:  fmt.Sprintf("%s: %d samples are in no class directory, although the others are, so they would have no label", s.path, len(samples)),
			Files:  namesOf(samples),
			Advice: advice,
		})
	}
}

// readsLabels reports whether the selected columns include the class of each sample.
func (o Options) readsLabels() bool { return o.Columns == nil || slices.Contains(o.Columns, "label") }
