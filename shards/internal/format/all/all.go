// Package all has the list of formats, and finds the one that some files have.
package all

import (
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/array"
	"github.com/shardfeed/shardfeed/shards/internal/format/arrow"
	"github.com/shardfeed/shardfeed/shards/internal/format/csv"
	"github.com/shardfeed/shardfeed/shards/internal/format/folder"
	"github.com/shardfeed/shardfeed/shards/internal/format/json"
	"github.com/shardfeed/shardfeed/shards/internal/format/mds"
	"github.com/shardfeed/shardfeed/shards/internal/format/parquet"
	"github.com/shardfeed/shardfeed/shards/internal/format/text"
	"github.com/shardfeed/shardfeed/shards/internal/format/tfrecord"
	"github.com/shardfeed/shardfeed/shards/internal/format/webdataset"
)

// Formats returns the formats, in the order in which Find tries them. A test replaces it.
//
// The lists are functions, since every program links all that the initialization of a package mentions.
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
		json.Unnamed(),
		csv.Unnamed,
	}
}

// Fallbacks returns the formats of files that are often stored beside a data set without belonging to it.
// Choose takes them only if none of Formats fits.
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

// Named returns the first format with a name, or nil.
func Named(name string) *format.Format {
	for _, f := range slices.Concat(Formats(), Fallbacks()) {
		if f.Name == name {
			return f
		}
	}
	return nil
}

// Names returns the names of the formats, each once.
func Names() (names []string) {
	for _, f := range slices.Concat(Formats(), Fallbacks()) {
		if !slices.Contains(names, f.Name) {
			names = append(names, f.Name)
		}
	}
	return names
}
