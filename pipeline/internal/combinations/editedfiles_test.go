package combinations

import (
	"bytes"
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/rows/fingerprint"
	"github.com/shardfeed/shardfeed/sampler"
)

// This file resumes on edited copies of the files. Each resume must be refused or deliver the same rows, and none on
// a plain copy may be refused.

func (h *history) resumeOnEditedFiles(edit string) {
	if h.Data.has("imagesbad") { // see forIntactFiles
		return
	}
	resume := func(edit string) error {
		return h.checkRefusedOrSame(&trial{Case: clone(h.Case), change: h.change, fileEdit: edit}, "set of files, which are "+edit, false)
	}
	if edit == "renamed" && h.Data.has("streamshards") { // the stream's SkipBad permits a missing shard
		edit = "added"
	}
	if resume(edit) != nil {
		counts["refused resumes on files that were "+edit]++
	}
	if err := resume("copied"); err == nil {
		counts["resumes on copies"]++
	} else if resume("") == nil {
		fail("a copy of the files is refused", "%v", err)
	}
}

// forIntactFiles adapts a cursor to the intact form of the dataset, which has other files in place of corrupt images.
func (r *trial) forIntactFiles(c sampler.Cursor) sampler.Cursor {
	if r.Data.has("imagesbad") && c.Order != "" {
		files, rest, err := fingerprint.Cut(c.Order)
		must(err)
		c.Order = cmp.Or(fingerprint.Files{Selection: files.Selection}.Prefix(), fingerprint.Unknown) + rest
	}
	return c
}

// leafDir returns the directory of a leaf. With a fileEdit, that is a copy, which is made on first use.
func (r *trial) leafDir(kind string, leaf int) string {
	original := leafDir(kind, leaf)
	if r.fileEdit == "" {
		return original
	}
	dir := filepath.Join(root, r.fileEdit, "copy-of-"+filepath.Base(original))
	if _, err := os.Stat(dir); err == nil {
		return dir
	}
	entries, err := os.ReadDir(original)
	must(err)
	files := map[string][]byte{}
	var parts []string // the names of the data files
	for _, entry := range entries {
		files[entry.Name()], err = os.ReadFile(filepath.Join(original, entry.Name()))
		must(err)
		if strings.HasPrefix(entry.Name(), "part-") || entry.Name() == "metadata.jsonl" {
			parts = append(parts, entry.Name())
		}
	}
	editFiles(files, parts, r.fileEdit)
	for name, contents := range files {
		writeFile(dir, name, contents)
	}
	return dir
}

// editFiles changes files, which maps names to contents. parts lists the data files in order.
func editFiles(files map[string][]byte, parts []string, edit string) {
	first, last := parts[0], parts[len(parts)-1]
	afterLast := "part-99999" + filepath.Ext(last)
	switch {
	case edit == "rewritten" && filepath.Ext(first) == ".jsonl": // keeps the size
		lines := slices.Collect(bytes.Lines(files[first]))
		slices.Reverse(lines)
		files[first] = bytes.Join(lines, nil)
	case edit == "rewritten":
		files[first], files[last] = files[last], files[first]
	case edit == "renamed":
		files[afterLast] = files[first]
		delete(files, first)
	case edit == "added":
		files[afterLast] = files[first]
	}
}
