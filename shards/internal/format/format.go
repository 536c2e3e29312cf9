// Package format reads data sets of many formats.
//
// Each format has a file in this package, and a line in [All]. It finds the parts of
// a data set, and reads the rows of a part from first to last. The caller writes them
// into Arrow shards, from which batches are read.
package format

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// All has the formats. Find tries them in this order.
var All = []*Format{
	&parquets,
	&arrowIPC,
	&npy,
	&npz,
	&idx,
	&mds,
	&tfrecords,
	&webdatasets,
	&images,
	&csvs,
	&jsonl,
	&jsons,
	&tokens,
	&jsonTexts,
	&tables,
}

// Format reads data sets of one kind.
type Format struct {
	Name string
	// Suffixes are the ends of file names. In a directory, only files with such names
	// are read.
	Suffixes []string
	// With are the names of files that say more about these. They are read, too.
	With []string
	// Is reports whether a file has this format, by its first bytes, of which there may
	// be none. If it is nil, the name of the file tells.
	Is func(head []byte) bool
	// Aside reports whether some files may only describe the data beside them. Its arguments
	// are the files, whether they have a README, and the first bytes of one. If it is nil,
	// the files always have rows.
	Aside func(files []source.File, readme bool, head []byte) bool
	// Open finds the parts of a data set.
	Open func(ctx context.Context, set *Set) ([]Part, error)
}

// Set is the files of a data set, in order. All have the same format.
type Set struct {
	Files []source.File
	Options
	// Shared is set if Files is only one of the Groups.
	Shared *Shared

	learned *Shared // that Divide fills
}

// Options say how to read formats that don't say it themselves.
type Options struct {
	// Tokens is the number of tokens in a row, for files that have only tokens.
	// 0 means 1024.
	Tokens int `json:"tokens,omitempty"`
	// TokenType is the type of the tokens in files that don't say it. 0 means uint16 for
	// nanoGPT's train.bin and val.bin, and an error for others.
	TokenType batch.Type `json:"token_type,omitempty"`
	// Documents ends rows of tokens where documents end. Rows are shorter then. If no index
	// has the lengths of the documents, they end with the token EndOfText.
	Documents bool `json:"documents,omitempty"`
	EndOfText int  `json:"end_of_text,omitempty"`
	// Marker says whether EndOfText comes "first" or "last" in a document. "" means to guess.
	Marker string `json:"marker,omitempty"`
	// Types has the types of some columns of CSV files.
	Types map[string]string `json:"types,omitempty"`
	// CSV has settings for CSV files, by the names of pandas.read_csv.
	CSV map[string]string `json:"csv,omitempty"`
	// Field and Orient say where the rows of JSON files are.
	Field  string `json:"field,omitempty"`
	Orient string `json:"orient,omitempty"`
	// Refs allows references to values in files of this machine: see Ref.
	Refs bool `json:"refs,omitempty"`
	// Classes has the classes of a folder in the order of their numbers, with those that only
	// other splits have. If it is nil, the directories of the files decide.
	Classes []string `json:"classes,omitempty"`
	// EveryIndex also reads the MDS indexes that another one has merged.
	EveryIndex bool `json:"every_index,omitempty"`
	// FileNames gives folders the column FileName.
	FileNames bool `json:"-"`
	// Wanted has the columns that are read.
	Wanted Wanted `json:"-"`
}

// Part is a part of a data set, such as a file. Parts can be read at the same time,
// and again.
type Part struct {
	// Name says which part it is, for errors: the name of its file, and more if that
	// has several parts.
	Name string
	// Rows is the number of rows, or -1 if it is unknown before they are read.
	Rows int
	// Continues says that it has the next rows of the part before it, and belongs to the same shard.
	Continues bool
	// Bytes is about how much memory the rows take, or 0 if that is unknown.
	Bytes int64
	// Skipped is how many of Bytes belong to columns that Read skips: see Wanted.
	Skipped int64
	// Input is about how many bytes Read takes from the files, or 0 if that is Bytes-Skipped.
	Input int64
	// File is the file that references refer to: see Ref.
	File source.File
	// Columns has the columns, without rows. It is nil if they are unknown before the
	// rows are read.
	Columns []Column
	// Read reads all rows, and calls write with some of them at a time, about 1 MiB.
	// All calls have the same names of columns in the same order, except that new ones
	// may follow. The types of a column may differ: see Merge. write doesn't keep the
	// columns. If Read fails with ErrAgain, drop its rows and call it again.
	Read func(ctx context.Context, write func([]Column) error) error
	// FileOf returns the file that has a row, and the number of the row there. It is nil if
	// Name says it.
	FileOf func(row int) (file string, rowThere int)
	// Typed returns the part with these columns. It is nil if the part doesn't guess their
	// types. See MergeGuessed.
	Typed func(columns []Column) Part
}

// RowError is an error in a row.
type RowError struct {
	File string
	Row  int // counted from 0
	Err  error
}

// Error returns the file, the row and the cause.
func (e *RowError) Error() string { return fmt.Sprintf("%s: row %d: %v", e.File, e.Row, e.Err) }

// Unwrap returns the cause.
func (e *RowError) Unwrap() error { return e.Err }

// ErrAgain is the error of Part.Read if it needs another type for a column than it has
// guessed. The next call has the right one.
var ErrAgain = errors.New("a column has another type than its first rows")

// ErrUnknown is the error of Find if no format fits.
var ErrUnknown = errors.New("no known format")

// Find finds out the format of some files, and returns those of its files. It looks into
// the first files of each kind of name. If one is true, the user has named the files, and
// their content counts more than their names.
//
// Find leaves out files that describe the data. If others have rows in several formats, it
// fails, since some would be missing.
func Find(ctx context.Context, files []source.File, one bool) (*Format, []source.File, error) {
	others := filesWith(files, byEnding(func(name string) bool { return !IsSample(name) }))
	readme := slices.ContainsFunc(others, func(file source.File) bool { return path.Base(file.Name) == "README.md" })
	if data := func(name string) bool { return !isNote(name) }; !one && len(others) > 0 {
		files, others = filesWith(files, data), filesWith(others, data)
	}
	var found *Format
	var read []source.File
	var pointer, jsonPointer error // of files that Git LFS hasn't downloaded
	sure := false                  // whether these have rows
	for _, f := range All {
		named := others
		if f.IsFolder() {
			named = files
		}
		named = filesWith(named, byEnding(func(name string) bool {
			return f.named(name) && (found == nil || !slices.Contains(found.With, path.Base(name)))
		}))
		fits, aside, err := f.fits(ctx, named, readme)
		if errors.Is(err, source.ErrPointer) { // the user may have pulled only the files of another format
			pointer = cmp.Or(pointer, err)
			if f == &jsonl || f == &jsons {
				jsonPointer = err
			}
			continue
		} else if err != nil {
			return nil, nil, err
		} else if !fits || aside && found != nil {
			continue
		} else if sure && f.Name == found.Name { // these have rows, too
			read = slices.DeleteFunc(slices.Clone(files), func(file source.File) bool { return !found.named(file.Name) && !f.named(file.Name) })
			continue
		} else if sure {
			return nil, nil, apart(found, read, f, named)
		}
		found, sure = f, !aside
		read = filesWith(files, byEnding(func(name string) bool { return f.named(name) || slices.Contains(f.With, path.Base(name)) }))
	}
	if pointer != nil && !sure {
		return nil, nil, pointer
	}
	if jsonPointer != nil && found.Name == "jsonl" { // .json and .jsonl files are read together
		return nil, nil, jsonPointer
	}
	if found != nil {
		return found, read, nil
	}
	if len(files) > 0 {
		head, err := Head(ctx, files[0])
		if err != nil {
			return nil, nil, err
		}
		for _, f := range All {
			if f.Is != nil && f.Is(head) {
				return f, slices.DeleteFunc(slices.Clone(files), func(file source.File) bool { return path.Ext(bare(file.Name)) != path.Ext(bare(files[0].Name)) }), nil
			}
		}
	}
	return nil, nil, ErrUnknown
}

// fits reports whether files with the names of a format have it, and whether they may only
// describe others.
func (f *Format) fits(ctx context.Context, named []source.File, readme bool) (fits, aside bool, err error) {
	some := source.Filter(named, func(file *source.File) bool { return file.Size != 0 })
	if len(some) == 0 || f.Is == nil {
		return len(named) > 0, len(some) == 0, nil
	}
	if f.Name == "mds" { // only the index tells
		some = some[max(0, slices.IndexFunc(some, func(file source.File) bool { return isMDSIndex(file.Name) })):]
	}
	for _, file := range some[:min(len(some), 10)] { // the first ones may be damaged
		head, err := Head(ctx, file)
		if err != nil {
			return false, false, err
		} else if f.Is(head) {
			return true, f.Aside != nil && f.Aside(named, readme, head), nil
		}
	}
	return false, false, nil
}

// IsNote is isNote, for other packages.
func IsNote(name string) bool { return isNote(name) }

// isNote reports whether a file says something about the data beside it, or has a copy of
// some.
func isNote(name string) bool {
	name = path.Base(name)
	copied := strings.HasPrefix(name, "cache-") && strings.HasSuffix(name, ".arrow") // by Python's datasets
	return copied || slices.Contains(notes, name)
}

var notes = []string{
	"columns.json", "config.json", "dataset_dict.json", "dataset_info.json", "dataset_infos.json", "state.json",
	"LICENSE", "LICENSE.txt", "README.md", "README.txt", "requirements.txt",
	"Thumbs.db", "desktop.ini", // of Windows
}

// bare returns the last part of a name in lower case, without compression and numbers.
func bare(name string) string {
	if name = uncompressed(path.Base(name)); strings.Contains(name, "-of-") {
		name = partNumber.ReplaceAllString(name, "")
	}
	return strings.ToLower(uncompressed(name))
}

// partNumber is at the end of names such as train.tfrecord-00001-of-00128.
var partNumber = regexp.MustCompile(`-\d+-of-\d+$`)

// named reports whether the format has files of that name.
func (f *Format) named(name string) bool {
	name = bare(name)
	return slices.ContainsFunc(f.Suffixes, func(suffix string) bool { return strings.HasSuffix(name, suffix) })
}

// eachFile returns a function for Format.Open that reads each file by itself.
func eachFile(open func(ctx context.Context, in *File, opts Options) ([]Part, error)) func(context.Context, *Set) ([]Part, error) {
	return func(ctx context.Context, set *Set) ([]Part, error) {
		parts := make([][]Part, len(set.Files))
		err := together(ctx, len(set.Files), func(ctx context.Context, i int) (err error) {
			f := set.Files[i]
			if parts[i], err = open(ctx, &File{f}, set.Options); len(parts[i]) == 1 && parts[i][0].Bytes == 0 {
				parts[i][0].Bytes = f.Size
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		set.addPairs(parts)
		return slices.Concat(parts...), nil
	}
}

// together calls f for the numbers from 0 to n-1, and for many of them at the same time, since
// remote places take long to answer.
func together(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	if n == 1 {
		return f(ctx, 0)
	}
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(32)
	for i := range n {
		group.Go(func() error { return f(ctx, i) })
	}
	return group.Wait()
}
