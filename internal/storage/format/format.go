package format

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// Format describes how to recognize and read one file format. Only Name, Suffixes and Open are required. The other
// fields declare optional capabilities, so that no other package has to special-case a format by name.
type Format struct {
	// Name consists of lower-case letters and digits. It is stored in indexes, so it must not change. Formats with
	// the same name differ only in how their files are recognized.
	Name string

	// Version must be increased whenever a change makes the same files produce different rows. It is part of the
	// cache key. Add the versions of any other formats whose code this format calls.
	Version int

	// ChecksVersion must be increased when the reader detects more kinds of corruption, or corrects rare values. The
	// cache then reads the files again. Unlike a new Version, it lets unfinished write jobs resume.
	ChecksVersion int

	// Suffixes lists the file extensions, in lower case and without .gz or .zst. In a directory, only files with
	// these extensions are read.
	Suffixes []string

	// Sniff reports whether a file is in this format. head contains up to the first 4 KiB of the file, and may be
	// empty. If Sniff is nil, only the file name is checked.
	Sniff func(head []byte) bool

	// ShortMagic indicates that the magic number is so short that unrelated binary data may pass Sniff.
	ShortMagic bool

	// Open returns the parts of a dataset in row order. Use [EachFile] if each file can be read independently.
	// Otherwise the files are always opened together. notes receives the warnings about opening them.
	Open func(ctx context.Context, notes note.Sink, set *Set) ([]Part, error)

	// RichTypes indicates that rows may contain values, such as timestamps, that become plain numbers in batches.
	RichTypes bool

	// The following fields control which files are read.

	// Sidecars lists the names of metadata files that are passed to Open along with the data files.
	Sidecars []string

	// MayBeMetadata reports whether files might merely describe other data in their directory. If so, they are read
	// only if no other data is found. head is the start of one of the files.
	MayBeMetadata func(files []source.File, hasReadme bool, head []byte) bool

	// LastResort indicates that the files are always treated as possible metadata, because their extension is too
	// generic.
	LastResort bool

	// Unparsed indicates that each line is a row of text, so the files may be tables that were not recognized.
	Unparsed bool

	// Select adjusts found, the subset of all files that matched Suffixes and Sniff, and returns the files to read.
	// It returns nil if the files turn out not to be in this format.
	Select func(ctx context.Context, all, found []source.File) []source.File

	// HasRows reports whether the named file contains rows, as opposed to a caption or an index. If HasRows is nil,
	// all files contain rows.
	HasRows func(name string) bool

	// Folder indicates that each file is one sample, whose directory determines its class. It requires OneGroup.
	Folder bool

	// ZippedFolder indicates that the files are archives whose members form a Folder. See Options.Members.
	ZippedFolder bool

	// ZippedArrays indicates that each file is a zip archive of arrays, whose names may denote splits.
	ZippedArrays bool

	// Archive indicates that each row is assembled from several archive members, so a null means that a member is
	// missing.
	Archive bool

	// HasManifest indicates that the files without rows are manifests that list the data files, like the index.json
	// of MDS. Sniff is called on a manifest, which also determines the file order. Each part reads only the file that
	// it is named after.
	HasManifest bool

	// ReadsSiblings indicates that Open looks for additional files with [File.Sibling].
	ReadsSiblings bool
	// Companions, if not nil, returns the names that the metadata or label file of the named data file can have. None
	// of them needs to exist.
	Companions func(name string) []string
	// ChecksRemoteCompanions indicates that the cache also looks up the companions of remote files whenever it is
	// opened. That may cost a request for each file, so it suits only formats whose files are large.
	ChecksRemoteCompanions bool

	// Native indicates that the files are Arrow files, which may be accompanied by the manifest and row lengths that
	// shards.Writer saves.
	Native bool

	// Wids indicates that the files' row counts may come from a shard list in the format of WebDataset's widsindex.
	Wids bool

	// The following fields control how the files are divided into [Groups].

	// Footers indicates that Open uses EachFile, and reads the row count and schema from each file's metadata. The
	// cache saves both. A part's name must begin with its file's name, and all parts of a file must have the same
	// columns. See [FooterParser].
	Footers bool

	// Uncounted indicates that a file must be read completely to count its rows, and that each file is a group.
	Uncounted bool

	// Divide is set if certain files belong together, and returns the indices of the files in each group. Open must
	// return one part per group, optionally followed by parts with Continues set.
	Divide func(files []source.File) [][]int

	// OneGroup indicates that the files are always opened together. A part depends only on the files identified by
	// its Name or FileOf, and on the files without rows.
	OneGroup bool

	// The following fields describe the rows.

	// Takes is the set of options that the format supports. Setting any other option causes a warning.
	Takes OptionSet

	// DefaultTokens is the number of tokens per row if Options.Tokens is 0.
	DefaultTokens int

	// Flat reports whether Mode.Whole is guaranteed to have no effect on files.
	Flat func(files []source.File) bool

	// JSON reports whether files may contain JSON that is expanded into columns, which may require a [Plan].
	JSON func(files []source.File) bool

	// OnlyJSONNests indicates that only JSON values can be nested, so Mode.Whole has an effect only if reading sets
	// Mode.Nested.
	OnlyJSONNests bool

	// Refs indicates that large values may be returned as references into Part.File. See [Ref].
	Refs bool

	// FileNames indicates that the format provides the [FileName] column on request.
	FileNames bool

	// ImageFolder indicates that a class column labels the images, as in torchvision's ImageFolder.
	ImageFolder bool
}

// Always returns true for any files. It can be assigned to Format.Flat and Format.JSON.
func Always([]source.File) bool { return true }

// HasSuffix reports whether a file has one of the format's extensions.
func (f *Format) HasSuffix(name string) bool { return HasSuffix(name, f.Suffixes) }

// IsFlat returns f.Flat(files), or false if f.Flat is nil.
func (f *Format) IsFlat(files []source.File) bool { return f.Flat != nil && f.Flat(files) }

// HasJSON returns f.JSON(files), or false if f.JSON is nil.
func (f *Format) HasJSON(files []source.File) bool { return f.JSON != nil && f.JSON(files) }

// IsTable reports whether the files of f are tables, such as CSV, JSON or Parquet.
func (f *Format) IsTable() bool { return f.RichTypes || f.Takes&(TakesCSV|TakesJSON) != 0 }

// RowFiles returns the files that contain rows, omitting captions, metadata and indexes.
func (f *Format) RowFiles(files []source.File) []source.File {
	if f.HasRows == nil {
		return files
	}
	rows := FilterByName(files, MemoizeByExt(f.HasRows))
	if rows == nil { // the format was detected by content, not by file name
		return files
	}
	return rows
}

// Parts calls f.Open, fills in the default fields of the resulting parts, and applies Options.Widenings, Hashes and
// Units. Errors from opening or reading the parts are classified as unreadable-file errors.
func (f *Format) Parts(ctx context.Context, notes note.Sink, set *Set) ([]Part, error) {
	set.encodesColumns = true
	parts, err := f.Open(source.WithPeeking(ctx), notes, set)
	if err != nil {
		return nil, markUnreadable(err)
	}
	if set.partsPerFile == nil && len(set.Files) > 0 {
		setPartDefaults(parts, set.Files)
	}
	for i, p := range parts {
		parts[i] = set.Units.Part(set.Hashes.Part(set.Widenings.Part(p.wrapReadErrors())))
		if f.Footers {
			parts[i].Columns = finalColumns.Share(slices.Clip(parts[i].Columns))
		}
	}
	return parts, nil
}

// TokenColumn is the name of the only column in a token file.
const TokenColumn = "tokens"
