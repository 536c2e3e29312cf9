package folder

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// findCaptions searches allFiles for the caption file of each sample, and returns the captions by sample name. The
// caption of a.jpg is a.jpg.txt or a.txt, in any Unicode form. It returns nil if fewer than half of the samples have
// a caption.
func findCaptions(allFiles, samples []source.File) map[string]*source.File {
	byStem, captions := map[string]*source.File{}, map[string]*source.File{}
	isCaption := format.MemoizeByExt(format.IsCaption)
	for i := range allFiles {
		if f := &allFiles[i]; isCaption(f.Name) {
			stem := format.TrimExt(f.Name)
			byStem[stem] = f
			if composed := norm.NFC.String(stem); composed != stem && byStem[composed] == nil {
				byStem[composed] = f
			}
		}
	}
	if len(byStem) == 0 {
		return nil
	}
	for _, f := range samples {
		for _, stem := range []string{format.TrimExt(f.Name), f.Name} {
			caption := byStem[stem]
			if caption == nil && captions[f.Name] == nil {
				caption = byStem[norm.NFC.String(stem)]
			}
			if caption != nil && caption.Name != f.Name {
				captions[f.Name] = caption
			}
		}
	}
	if 2*len(captions) < len(samples) {
		return nil
	}
	return captions
}

// noteCaptionsInOtherForm records a correction if one of samples matches its caption only in another Unicode form.
func noteCaptionsInOtherForm(notes note.Sink, samples []source.File, captions map[string]*source.File) {
	isInOtherForm := func(f source.File) bool {
		caption := captions[f.Name]
		return caption != nil && !strings.HasPrefix(f.Name, format.TrimExt(caption.Name))
	}
	if slices.ContainsFunc(samples, isInOtherForm) {
		notes.Correct(correction.UnicodeCaptions)
	}
}

// addCaptionFiles returns the sample files together with their caption files, in the order in which they appear in
// allFiles.
func addCaptionFiles(allFiles, samples []source.File) []source.File {
	captions := findCaptions(allFiles, samples)
	if len(captions) == 0 {
		return samples
	}
	read := map[string]bool{}
	for _, f := range samples {
		read[f.Name] = true
		if captions[f.Name] != nil {
			read[captions[f.Name].Name] = true
		}
	}
	return format.FilterByName(allFiles, func(name string) bool { return read[name] })
}

// captionColumn is the name of the column that contains the captions.
const captionColumn = "text"

// errCaptionEncoding makes captionColumn unreadable. It does not affect the other columns.
var errCaptionEncoding = errors.New("the caption is not valid UTF-8")

// setCaption decodes the contents of a caption file, and adds them to the current row without trailing line breaks.
func setCaption(rows *format.Rows, file *source.File, content []byte) error {
	content = format.DecodeBytes(content)
	if !utf8.Valid(content) {
		rows.Column(captionColumn) // keeps its place before the file name
		return fault.Optionf("%s: %w; convert the captions from their encoding, for example with iconv -f windows-1252 -t utf-8, "+
			"or omit %q from Options.Columns", file.Name, errCaptionEncoding, captionColumn)
	}
	return rows.Set(captionColumn, format.Text(bytes.TrimRight(bytes.ReplaceAll(content, []byte("\r\n"), []byte("\n")), "\r\n")))
}
