package format

import (
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// FileName is the name of the column that Options.FileNames adds to a folder dataset.
const FileName = "file_name"

// WithFileName returns columns with the FileName column appended, unless it is already present.
func WithFileName(columns []Stored) []Stored {
	if slices.ContainsFunc(columns, func(c Stored) bool { return c.Name == FileName }) {
		return columns
	}
	return slices.Concat(columns, ToStored([]Column{BytesColumn(FileName, ipcfile.Text)}))
}

// Options holds the settings for formats whose files are not self-describing. The field names must not change,
// because they are hashed into stored keys.
type Options struct {
	// Format is "text", "csv" or "json" if the user has specified the format. If it is empty, the format is detected.
	Format string `json:"format,omitempty"`
	// Tokens is the number of tokens per row in token files. 0 means 1024.
	Tokens int `json:"tokens,omitempty"`
	// TokenType is the type of the tokens in files that do not declare it. 0 means uint16 for nanoGPT's train.bin and
	// val.bin, and is an error for other files.
	TokenType batch.Type `json:"token_type,omitempty"`
	// Documents ends token rows at document boundaries, so rows may be shorter than Tokens. If no index lists the
	// document lengths, the token EndOfText separates the documents.
	Documents bool `json:"documents,omitempty"`
	EndOfText int  `json:"end_of_text,omitempty"`
	// Marker specifies whether EndOfText comes "first" or "last" in a document. If it is empty, the position is
	// inferred.
	Marker string `json:"marker,omitempty"`
	// Types specifies the types of CSV columns, by column name.
	Types map[string]string `json:"types,omitempty"`
	// Hashes lists the columns of type hash:N, which Types omits. [Format.Parts] hashes them.
	Hashes Hashes `json:"hashes,omitempty"`
	// Units lists the columns of type time[UNIT], which Types omits. [Format.Parts] converts them.
	Units Units `json:"units,omitempty"`
	// Widenings lists the columns of a held-out split that take the types of the training split. [Format.Parts] converts them.
	Widenings Widenings `json:"widenings,omitempty"`
	// PartitionTypes holds the types of the Hive partition columns whose directory names alone suggest another type. See
	// [ChoosePartitionTypes].
	PartitionTypes map[string]string `json:"partition_types,omitempty"`
	// CSV holds settings for CSV files, named after the arguments of pandas.read_csv.
	CSV map[string]string `json:"csv,omitempty"`
	// Names replaces the column names of CSV files. It comes from a dataset card.
	Names []string `json:"names,omitempty"`
	// Field selects the member of a JSON file that holds the rows, and Orient specifies their layout.
	Field  string `json:"field,omitempty"`
	Orient string `json:"orient,omitempty"`
	// Refs allows values in local files to be referenced instead of copied. See Ref.
	Refs bool `json:"refs,omitempty"`
	// Classes lists the classes of a folder dataset by class index, including those that occur only in other splits.
	// If it is nil, the classes are derived from the files' directories.
	Classes []string `json:"classes,omitempty"`
	// Members selects the files to read in zip archives. If it is nil, all of their media files are read.
	Members []MemberRange `json:"members,omitempty"`
	// ArraySplits selects the arrays to read in .npz files, such as x_train and y_train for "train". If it is nil, all
	// arrays are read.
	ArraySplits []string `json:"array_splits,omitempty"`
	// OtherSamples lists the prefixes of the paths in a metadata file's FileName column whose rows belong to other splits.
	OtherSamples []string `json:"other_samples,omitempty"`
	// EveryIndex also reads the MDS indexes that were merged into a parent directory's index.
	EveryIndex bool `json:"every_index,omitempty"`
	// FileNames adds the FileName column to folder datasets.
	FileNames bool `json:"-"`
	// ImageNames preserves image file names in the columns that are not flattened. See value.Named.
	ImageNames bool `json:"-"`
	// Required lists the columns that the user selected from a folder dataset, if bad rows are skipped. A row is bad
	// if the file for a required column is missing. Unlike Wanted, Required can therefore change which rows are
	// returned.
	Required []string `json:"-"`
	// Choice settles the doubts that arise when the files are read, and keeps the rows of an old index.
	Choice Choice `json:"-"`
	// Wanted lists the columns to read.
	Wanted Wanted `json:"-"`
}

// TokenOptions returns the comma-separated names of the token options that are set, for use in messages.
func (o Options) TokenOptions() string {
	var names []string
	for name, set := range map[string]bool{
		"Tokens": o.Tokens != 0, "TokenType": o.TokenType != 0, "Documents": o.Documents, "EndOfText": o.EndOfText != 0, "Marker": o.Marker != "",
	} {
		if set {
			names = append(names, "Options."+name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// OptionSet is a bit set in which each bit stands for a group of Options fields.
type OptionSet uint8

// The groups of format-specific options.
const (
	TakesTokens OptionSet = 1 << iota // Tokens, TokenType, Documents, EndOfText and Marker
	TakesJSON                         // Field and Orient
	TakesCSV                          // CSV and Types
)

// WarnUnused warns if o sets CSV, JSON or token options that have no effect on files, which are in format f.
// They are not an error, because one set of options may serve sources of several formats.
func (f *Format) WarnUnused(notes note.Sink, o Options, files []source.File) {
	if len(o.CSV) > 0 && !f.mayReadCSV(files) {
		advice := "omit the option"
		if f.Unparsed && o.Format == "" {
			advice = `set Options.Format to "csv" to read the files as a table, or omit the csv option to read them as plain text`
		}
		notes.Warnf("ignoring the csv option: this option applies only to CSV files, but the format is %s; %s", f.Name, advice)
	}
	if f.Takes&TakesJSON == 0 && o.Field+o.Orient != "" {
		notes.Warnf("ignoring Options.Field and Options.Orient: these options apply only to JSON files, "+
			"but the format is %s", f.Name)
	}
	if names := o.TokenOptions(); f.Takes&TakesTokens == 0 && names != "" {
		notes.Warnf("ignoring %s: token options apply only to token files, but the format is %s", names, f.Name)
	}
}

// mayReadCSV reports whether reading files in format f may involve a CSV file, such as the metadata of images.
func (f *Format) mayReadCSV(files []source.File) bool {
	if f.Folder {
		return slices.ContainsFunc(files, func(file source.File) bool { return strings.HasSuffix(file.Name, "metadata.csv") })
	}
	return f.Takes&TakesCSV != 0 || f.ZippedFolder
}
