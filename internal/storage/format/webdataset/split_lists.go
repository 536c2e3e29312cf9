package webdataset

import (
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/splitname"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// findSplitLists returns a doubt if files such as testing_list.txt say which of the archive's media files are held out, as in
// Speech Commands. Otherwise it returns nil.
func (l *layout) findSplitLists() *note.Doubt {
	var candidates []*listedFile
	for _, f := range l.files {
		if f.column != "txt" {
			continue
		}
		_, stem := f.split()
		if before, after, ok := strings.Cut(strings.ToLower(stem), "list"); ok && splitname.IsHeldOut(before+after) {
			candidates = append(candidates, f)
		}
	}
	if candidates == nil {
		return nil
	}
	hasMedia := map[string]bool{} // by sample key
	for _, f := range l.files {
		if dir, stem := f.split(); format.IsMediaFile(f.name) {
			hasMedia[dir+stem] = true
		}
	}
	var lists []string
	for _, f := range candidates {
		if dir, stem := f.split(); len(hasMedia) > 0 && !hasMedia[dir+stem] { // otherwise it is a text sample or a caption
			lists = append(lists, f.name)
		}
	}
	if lists == nil {
		return nil
	}
	return &note.Doubt{
		Cause: "all samples would be read as training data, but some files seem to list held-out samples",
		Files: lists,
		Advice: "to read the training files alone, unpack the archive, and add a metadata.csv that lists them in the column file_name, " +
			"with their labels in another column",
		MayBeHeldOut: true,
	}
}
