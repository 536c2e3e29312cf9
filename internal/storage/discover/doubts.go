package discover

import (
	"fmt"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/storage/discover/filelist"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// doubt records a reason to refuse the files that are being selected. The search continues, and settleDoubts decides.
func (s *search) doubt(d note.Doubt) { s.doubts = append(s.doubts, d) }

// newChoice describes how definitely the user has chosen the selected files, which are some of those in splits.
func (s *search) newChoice(splits splitFiles, selected []source.File) format.Choice {
	c := format.Choice{
		EveryFile:  s.Split == EveryFile,
		AllSplits:  s.Split == allSplits,
		NamedFiles: s.isExplicitFileList(),
		HasLog:     s.hasTableLog(selected),
	}
	if len(splits) > 1 || slices.ContainsFunc(filelist.Subtract(s.files, source.Sorted(selected)), isData) {
		c.ExactPath = sync.OnceValue(func() string { return s.patternFor(selected) })
	}
	return c
}

// settleDoubts returns the error for the first recorded doubt that d.Choice leaves open. During verification, it stores
// all such doubts in d.Doubts instead. Doubts about held-out data come first, because reading exactly the selected
// files, as the errors of other doubts suggest, would then train on it.
func (s *search) settleDoubts(d *Found) error {
	if s.unpacking != nil {
		s.adviseUnpacking(d)
	}
	var heldOut, others []note.Doubt
	for _, doubt := range s.doubts {
		if doubt.MayBeHeldOut {
			heldOut = append(heldOut, doubt)
		} else {
			others = append(others, doubt)
		}
	}
	s.doubts = nil
	for _, doubt := range append(heldOut, others...) {
		err := d.Choice.Check(doubt)
		if err != nil && !s.Verifying {
			return fmt.Errorf("shards: %w", err)
		} else if err != nil {
			d.Doubts = append(d.Doubts, err)
		}
	}
	return nil
}

// namesOf returns the name of each of files.
func namesOf(files []source.File) []string {
	names := make([]string, len(files))
	for i := range files {
		names[i] = files[i].Name
	}
	return names
}

// extsOf returns the set of the extensions of files.
func extsOf(files []source.File) map[string]bool {
	exts := map[string]bool{}
	for i := range files {
		exts[format.Ext(files[i].Name)] = true
	}
	return exts
}
