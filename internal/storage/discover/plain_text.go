package discover

import (
	"bytes"
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// checkPlainTextOptions returns an error if files are read as plain text only because no other format was detected,
// although the user's options describe them. Options that do not fit the files cause only a warning, because one set
// of options may serve sources of several formats.
func (s *search) checkPlainTextOptions(ctx context.Context, f *format.Format, files []source.File) error {
	o := s.Format
	hasOptions := len(o.CSV) > 0 || o.Field+o.Orient+o.TokenOptions() != ""
	if !f.Unparsed || o.Format != "" || !hasOptions || len(files) == 0 {
		return nil
	}
	head, err := format.Head(ctx, files[0])
	if err != nil {
		return err
	}
	head = bytes.TrimSpace(format.DecodeBytes(head))
	const message = `shards: %s: %s would have no effect, because the file is detected as plain text; %s, or set Options.Format to "text" to read its lines`
	isJSON := bytes.HasPrefix(head, []byte("{")) || bytes.HasPrefix(head, []byte("["))
	switch {
	case len(o.CSV) > 0 && slices.ContainsFunc(possibleSeparators(o.CSV), func(sep string) bool { return splitsEvenly(head, sep) }):
		return fault.Optionf(message, files[0].Name, "the csv option", `set Options.Format to "csv" to read it as a table`)
	case o.Field+o.Orient != "" && isJSON:
		return fault.Optionf(message, files[0].Name, "Options.Field and Options.Orient", `set Options.Format to "json" to read it as JSON`)
	case o.TokenOptions() != "":
		return fault.Optionf(message, files[0].Name, o.TokenOptions(), "open files of token IDs instead")
	}
	return nil
}

// possibleSeparators returns the separators that a table with the given CSV settings may have. A space stands for any
// run of white space.
func possibleSeparators(settings map[string]string) []string {
	if sep, ok := settings["sep"]; ok {
		if unescaped, err := strconv.Unquote(`"` + sep + `"`); err == nil {
			sep = unescaped
		}
		return []string{strings.ReplaceAll(sep, `\s+`, " ")}
	}
	separators := []string{",", "\t", ";", "|"}
	if _, ok := settings["header"]; ok {
		separators = append(separators, " ")
	}
	return separators
}

// splitsEvenly reports whether sep divides more than two thirds of the non-blank lines of text into the same number of
// fields, which is at least two.
func splitsEvenly(text []byte, sep string) bool {
	linesByWidth, lines, most := map[int]int{}, 0, 0
	for line := range bytes.FieldsFuncSeq(text, func(r rune) bool { return r == '\r' || r == '\n' }) {
		lines++
		width := 1 + bytes.Count(line, []byte(sep))
		if sep == " " {
			width = len(bytes.Fields(line))
		}
		if width > 1 {
			linesByWidth[width]++
			most = max(most, linesByWidth[width])
		}
	}
	return 3*most > 2*lines
}
