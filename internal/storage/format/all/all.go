// Package all lists the supported file formats, and detects the format of a dataset's files.
//
// To "sniff" a file is to recognize its format from its first bytes. A "fallback" is a format that is chosen only if
// no regular format matches.
package all

import (
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/array"
	"github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/format/csv"
	"github.com/shardfeed/shardfeed/internal/storage/format/folder"
	"github.com/shardfeed/shardfeed/internal/storage/format/json"
	"github.com/shardfeed/shardfeed/internal/storage/format/mds"
	"github.com/shardfeed/shardfeed/internal/storage/format/parquet"
	"github.com/shardfeed/shardfeed/internal/storage/format/text"
	"github.com/shardfeed/shardfeed/internal/storage/format/tfrecord"
	"github.com/shardfeed/shardfeed/internal/storage/format/webdataset"
)

// Formats returns the regular formats, in the order in which Find tries them. It is a variable so that a test can
// replace it.
//
// The format lists are functions, because anything that package initialization refers to is linked into every
// program.
var Formats = func() []*format.Format {
	return []*format.Format{
		parquet.Format,
		arrow.Format,
		array.NPY,
		array.NPZ,
		array.IDX,
		mds.Format,
		tfrecord.Format,
		webdataset.Format,
		folder.Images(),
		csv.Format,
		json.Lines(),
		json.Files(),
		array.Tokens,
		json.ByContent(),
		csv.ByContent,
	}
}

// Fallbacks returns the formats of files that are often stored next to a dataset without belonging to it. Choose
// considers them only if none of Formats matches.
func Fallbacks() []*format.Format {
	return []*format.Format{
		folder.Audio(),
		folder.Video(),
		folder.RareImages(),
		array.RawTokens,
		folder.Zips,
		text.Format,
		json.ByName(),
	}
}

// Lookup returns the first format with the given name, or nil if there is none.
func Lookup(name string) *format.Format {
	for _, f := range slices.Concat(Formats(), Fallbacks()) {
		if f.Name == name {
			return f
		}
	}
	return nil
}

// Names returns the distinct names of all formats.
func Names() (names []string) {
	for _, f := range slices.Concat(Formats(), Fallbacks()) {
		if !slices.Contains(names, f.Name) {
			names = append(names, f.Name)
		}
	}
	return names
}
