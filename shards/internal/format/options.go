package format

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// FileName is the column that folders have only with Options.FileNames.
const FileName = "file_name"

// WithFileName returns the columns of a folder with FileName.
func WithFileName(columns []Stored) []Stored {
	if slices.ContainsFunc(columns, func(c Stored) bool { return c.Name == FileName }) {
		return columns
	}
	return slices.Concat(columns, Store([]Column{BytesColumn(FileName, ipcfile.Text)}))
}

// Options say how to read formats that don't say it themselves.
type Options struct {
	// Tokens is the number of tokens in a row, for files that have only tokens.
	// 0 means 1024.
	Tokens int `json:"tokens,omitempty"`
	// TokenType is the type of the tokens in files that don't say it. 0 means uint16 for
	// nanoGPT's train.bin and val.bin, and an error for others.
	TokenType batch.Type `json:"token_type,omitempty"`
	// Documents ends rows of tokens at document boundaries. Rows are shorter then. If no index
	// has the lengths of the documents, they end with the token EndOfText.
	Documents bool `json:"documents,omitempty"`
	EndOfText int  `json:"end_of_text,omitempty"`
	// Marker says whether EndOfText comes "first" or "last" in a document. "" means to guess.
	Marker string `json:"marker,omitempty"`
	// Types has the types of some columns of CSV files.
	Types map[string]string `json:"types,omitempty"`
	// CSV has settings for CSV files, by the names of pandas.read_csv.
	CSV map[string]string `json:"csv,omitempty"`
	// Field and Orient say which member of a JSON file holds the rows, and in which layout.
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
	// ImageNames keeps the names of image files in the columns that stay whole: see value.Named.
	ImageNames bool `json:"-"`
	// Required has the columns that the user has asked a folder for, if bad rows are skipped. A row is
	// bad if the file for one of them is missing. So unlike Wanted, this can change the rows.
	Required []string `json:"-"`
	// Wanted has the columns that are read.
	Wanted Wanted `json:"-"`
}

// TokenOptions lists the options for tokens that are set, for a message.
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

// OptionSet is a set of fields of Options.
type OptionSet uint8

// The options that only some formats read.
const (
	TakesTokens OptionSet = 1 << iota // Tokens, TokenType, Documents, EndOfText and Marker
	TakesJSON                         // Field and Orient
	TakesCSV                          // CSV and Types
)

// WarnUnused warns of options for tokens or JSON that are set, and that the format doesn't read.
func (f *Format) WarnUnused(ctx context.Context, o Options) {
	if f.Takes&TakesJSON == 0 && o.Field+o.Orient != "" {
		Warn(ctx, fmt.Sprintf("ignoring Options.Field and Options.Orient: these options apply only to JSON files, "+
			"but the format is %s", f.Name))
	}
	if names := o.TokenOptions(); f.Takes&TakesTokens == 0 && names != "" {
		Warn(ctx, fmt.Sprintf("ignoring %s: token options apply only to token files, but the format is %s", names, f.Name))
	}
}
