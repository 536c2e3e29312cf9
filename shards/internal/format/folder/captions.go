package folder

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/unicode/norm"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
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
func noteCaptionsInOtherForm(ctx context.Context, samples []source.File, captions map[string]*source.File) {
	isInOtherForm := func(f source.File) bool {
		caption := captions[f.Name]
		return caption != nil && !strings.HasPrefix(f.Name, format.TrimExt(caption.Name))
	}
	if slices.ContainsFunc(samples, isInOtherForm) {
		format.NoteCorrection(ctx, "captions whose names are in another Unicode form are now paired with their samples")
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

// decodeCaption converts the contents of a caption file to UTF-8, and removes trailing line breaks. An invalid
// encoding causes a warning, not an error, because the program may not use the captions.
func decodeCaption(ctx context.Context, file *source.File, content []byte) format.Text {
	if format.IsUTF16(content) {
		content, _ = io.ReadAll(format.UTF8Reader(bytes.NewReader(content), len(content))) // reading memory can't fail
	}
	content = bytes.TrimPrefix(content, format.ByteOrderMark)
	if !utf8.Valid(content) {
		format.Warn(ctx, fmt.Sprintf("%s: some captions are not valid UTF-8 and are read as Windows-1252; "+
			"convert them to UTF-8 if they use a different encoding", path.Dir(file.Name)))
		content, _ = charmap.Windows1252.NewDecoder().Bytes(content) // this decoder accepts any bytes
	}
	return bytes.TrimRight(bytes.ReplaceAll(content, []byte("\r\n"), []byte("\n")), "\r\n")
}
