package format

import (
	"context"

	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Format reads data sets of one kind. It needs only Name, Suffixes and Open. The other fields say
// what else it can do, so that no other package has to know it by name.
type Format struct {
	// Name has lower-case letters and digits. Indexes store it, so it must not change. Formats
	// with the same name differ only in how their files are recognized.
	Name string

	// Version must increase when the same files give other rows. It is part of the key of
	// cache entries. Add the versions of the other formats whose code this one calls.
	Version int

	// ChecksVersion must increase when reading the same rows detects more kinds of damage, or corrects
	// rare values. The cache then reads the files again. Unlike a new Version, it lets unfinished writes continue.
	ChecksVersion int

	// Suffixes are the file extensions, in lower case and without .gz or .zst. In a directory,
	// only files with these are read.
	Suffixes []string

	// Sniff reports whether a file has this format. head has its first 4 KiB, and may be shorter
	// or empty. If Sniff is nil, the name of the file decides.
	Sniff func(head []byte) bool

	// ShortMagic says that other binary data may pass Sniff by chance.
	ShortMagic bool

	// Open returns the parts of a data set, in the order of their rows. Use [EachFile] if each
	// file can be read alone. Otherwise the files are always opened together.
	Open func(ctx context.Context, set *Set) ([]Part, error)

	// RichTypes says that rows may have values that batches turn into plain numbers, such as times.
	RichTypes bool

	// The next fields choose the files.

	// Sidecars are the names of files that describe the others. Open gets them with the data files.
	Sidecars []string

	// MayBeMetadata reports whether some files may only describe other data in their directory.
	// They are then read only if there is no other. head is the start of one of them.
	MayBeMetadata func(files []source.File, hasReadme bool, head []byte) bool

	// LastResort says that the files are always such, since their extension tells little.
	LastResort bool

	// Select corrects the files that Suffixes and Sniff have found among all. It returns nil if
	// they don't have this format after all.
	Select func(ctx context.Context, all, found []source.File) []source.File

	// HasRows reports whether a file has rows, unlike a caption or an index. If it is nil, all do.
	HasRows func(name string) bool

	// Folder says that each file is one sample, whose class is its directory. It needs OneGroup.
	Folder bool

	// ArchiveClasses returns the classes of the folders inside some archives, in the order of their
	// numbers. It is nil for formats without such folders.
	ArchiveClasses func(ctx context.Context, archives []source.File) ([]string, error)

	// Archive says that each row is made of several files, so a null is a file that its sample lacks.
	Archive bool

	// Listed says that the files without rows list the others, as index.json of MDS does. Sniff gets
	// such a list, which also decides the order. Each part reads only the file that it is named after.
	Listed bool

	// Beside says that Open looks for more files with [File.Beside].
	Beside bool
	// Companion returns the name of the file that describes another, if it exists. It may be nil.
	Companion func(name string) string

	// Native says that the files are Arrow files, which may have the manifest and the lengths of a
	// shards.Writer beside them.
	Native bool

	// TableLogs says that the files may belong to a table whose log says which are live, as in
	// Delta Lake.
	TableLogs bool

	// Wids says that a list in the format of WebDataset's widsindex may count the rows of the files.
	Wids bool

	// The next fields say how the files are divided into [Groups].

	// Footers says that Open uses EachFile, and reads the number of rows and the columns from each
	// file. The cache remembers them. The name of a part must begin with its file's name, and all
	// parts of a file must have the same columns.
	Footers bool

	// Uncounted says that only reading a whole file tells its number of rows, and that each file is a group.
	Uncounted bool

	// Divide returns the numbers of the files in each group, if some files belong together. Each group
	// must have one of the parts that Open returns, and those that continue it.
	Divide func(files []source.File) [][]int

	// OneGroup says that the files are always opened together, and that a part depends only on the
	// files that its Name or FileOf tells, and on those without rows.
	OneGroup bool

	// The next fields describe the rows.

	// Takes has the options that the format reads. Users get a warning if they set others.
	Takes OptionSet

	// DefaultTokens is the length of a row if Options.Tokens is 0.
	DefaultTokens int

	// Flat reports whether Mode.Whole is sure to have no effect on some files.
	Flat func(files []source.File) bool

	// JSON reports whether some files may have JSON that becomes columns, which may need a [Plan].
	JSON func(files []source.File) bool

	// OnlyJSONNests says that Mode.Whole has an effect only if reading sets Mode.Nested.
	OnlyJSONNests bool

	// Refs says that large values may stay in Part.File: see [Ref].
	Refs bool

	// FileNames says that the format has the column [FileName] on request.
	FileNames bool

	// ImageFolder says that a column of classes labels the images as torchvision's ImageFolder does.
	ImageFolder bool

	// ExplainsNulls reports whether one of the format's warnings is the likely cause of nulls.
	ExplainsNulls func(warning string) bool

	// OldRows says how to get the rows that the first release read from some data files. It
	// returns "" if they are the same.
	OldRows func(opts Options, files []source.File) string
}

// Always returns true. It is for Format.Flat and Format.JSON.
func Always([]source.File) bool { return true }

// HasSuffix reports whether a file has one of the format's extensions.
func (f *Format) HasSuffix(name string) bool { return HasSuffix(name, f.Suffixes) }

// IsFlat calls f.Flat. It returns false if that is nil.
func (f *Format) IsFlat(files []source.File) bool { return f.Flat != nil && f.Flat(files) }

// HasJSON calls f.JSON. It returns false if that is nil.
func (f *Format) HasJSON(files []source.File) bool { return f.JSON != nil && f.JSON(files) }

// RowFiles returns the files without those that describe others: captions, metadata and indexes.
func (f *Format) RowFiles(files []source.File) []source.File {
	if f.HasRows == nil {
		return files
	}
	rows := FilesWith(files, ByExt(f.HasRows))
	if rows == nil { // their content has told the format
		return files
	}
	return rows
}

// Parts calls f.Open, and completes the parts. Their errors are marked as those of unreadable files.
func (f *Format) Parts(ctx context.Context, set *Set) ([]Part, error) {
	parts, err := f.Open(source.Peeking(ctx), set)
	if err != nil {
		return nil, unreadableFile(err)
	}
	if set.partsPerFile == nil && len(set.Files) > 0 {
		complete(parts, set.Files)
	}
	for i, p := range parts {
		parts[i] = p.markingUnreadable()
	}
	return parts, nil
}

// TokenColumn is the only column of a file of tokens.
const TokenColumn = "tokens"
