package all

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Explicit returns the format that name, a value of Options.Format, selects. It returns nil if name is empty.
func Explicit(name string) (*format.Format, error) {
	switch name {
	case "":
		return nil, nil
	case "text":
		return text.Format, nil
	case "csv":
		return csv.Format, nil
	case "json":
		return json.Lines(), nil
	}
	return nil, fault.Optionf("invalid Options.Format %q: must be one of text, csv, json; "+
		"use csv for any separator and json for JSON Lines, and omit the option for other formats", name)
}

// chooseExplicit implements Choose if opts.Format is set. Files that the path names or matches are read regardless
// of their extensions. Files that were found in a directory are selected by dataInDirectories.
func chooseExplicit(ctx context.Context, notes note.Sink, files []source.File, opts format.Options) (*format.Format, []source.File, error) {
	f, err := Explicit(opts.Format)
	if err != nil {
		return nil, nil, err
	}
	isNamed := func(file *source.File) bool { return file.Root == file.Name }
	data, err := dataInDirectories(ctx, notes, source.Filter(files, func(file *source.File) bool { return !isNamed(file) }))
	if err != nil {
		return nil, nil, err
	}
	isData := make(map[string]bool, len(data))
	for _, file := range data {
		isData[file.Name] = true
	}
	read := source.Filter(files, func(file *source.File) bool {
		return isData[file.Name] || isNamed(file) && !format.IsAuxiliary(file.Name)
	})
	if len(read) == 0 { // the path may ask for a README itself
		read = source.Filter(files, isNamed)
	}
	if len(read) == 0 {
		return nil, nil, fault.Optionf("Options.Format is %q, but the directory has no data files; "+
			"to read documentation, source code or logs, select them with a pattern such as '*.log'", opts.Format)
	}
	if err := rejectBinary(ctx, f, read, opts); err != nil {
		return nil, nil, err
	}
	return f, read, nil
}

// dataInDirectories returns the files that would provide the rows without Options.Format. If their format is unknown,
// it returns all files except for documentation and the like, and requires them to have the same extension.
func dataInDirectories(ctx context.Context, notes note.Sink, files []source.File) ([]source.File, error) {
	if len(files) == 0 {
		return nil, nil
	}
	detected, data, err := Choose(ctx, notes, files, format.Options{})
	if err == nil {
		return detected.RowFiles(data), nil
	}
	if !errors.Is(err, ErrUnknown) {
		return nil, err
	}
	data = source.Filter(files, func(file *source.File) bool {
		return file.Size != 0 && !format.IsAuxiliary(file.Name) && !source.IsAuxiliary(path.Base(file.Name))
	})
	if examples := firstOfEachExt(data, 2); len(examples) > 1 {
		return nil, fault.Optionf("cannot tell which files Options.Format applies to, because %s and %s have different "+
			"extensions; select the files with a pattern such as %s", examples[0].Name, examples[1].Name, format.SuggestByExt(mostCommonExt(data), data))
	}
	return data, nil
}

// mostCommonExt returns the files with the extension that most of them have.
func mostCommonExt(files []source.File) (most []source.File) {
	for _, example := range firstOfEachExt(files, maxSampledFiles) {
		if same := filterBySameExt(example, files); len(same) > len(most) {
			most = same
		}
	}
	return most
}

const maxSampledFiles = 16

// firstOfEachExt returns the first non-empty file with each extension, up to limit files.
func firstOfEachExt(files []source.File, limit int) (examples []source.File) {
	var seen []string
	for _, file := range files {
		if len(examples) == limit {
			break
		}
		if ext := path.Ext(format.BareName(file.Name)); file.Size != 0 && !slices.Contains(seen, ext) {
			seen, examples = append(seen, ext), append(examples, file)
		}
	}
	return examples
}

// rejectBinary returns an error if a sample of files includes binary data. The readers would not always notice,
// because a tar archive can be valid UTF-8, and Options.SkipBad skips the lines that are not.
func rejectBinary(ctx context.Context, f *format.Format, files []source.File, opts format.Options) error {
	if f.Takes&format.TakesCSV != 0 && opts.CSV["encoding"] != "" { // UTF-16 has NUL bytes
		return nil
	}
	for _, file := range firstOfEachExt(files, maxSampledFiles) {
		head, err := format.Head(ctx, file)
		if err != nil {
			return err
		}
		if looksBinary(head) && format.HasWorkbookSuffix(file.Name) {
			return fmt.Errorf("%s: %w", file.Name, format.ErrWorkbook)
		} else if looksBinary(head) {
			return fault.Optionf("%s: Options.Format is %q, but the file contains binary data instead of UTF-8 text "+
				"(only gzip and zstd compression is supported); "+
				"omit the option to detect the format, or select only the text files with a pattern", file.Name, opts.Format)
		}
	}
	return nil
}

// looksBinary reports whether head, the start of a file, has NUL bytes. It tolerates up to 1% of them in valid UTF-8,
// because scraped text and logs may contain a few.
func looksBinary(head []byte) bool {
	head = format.DecodeBytes(head)
	nuls := bytes.Count(head, []byte{0})
	if utf8.Valid(head) || text.EndsWithPartialRune(head) {
		return nuls > max(1, len(head)/100)
	}
	return nuls > 0
}
