package shards

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/shards/internal/cache"
	"github.com/shardfeed/shardfeed/shards/internal/discover"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
	"github.com/shardfeed/shardfeed/shards/internal/progress"
	"github.com/shardfeed/shardfeed/shards/internal/schema"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Options configure a Table. The zero value reads all columns.
type Options struct {
	// Columns are the names of the columns to read, in the order that batches
	// have. If it is empty, batches have all columns, in the order of the files.
	// A folder of images, audio or video also has "file_name", if it is named here.
	Columns []string
	// Matrices are columns made of others, by name: {"x": {"age", "income"}} gives batches
	// a column x whose rows have two numbers. Without names, a matrix has all columns that
	// aren't read otherwise, except the index of a pandas DataFrame.
	// Matrices come last, unless Columns names them.
	//
	// Integers of one type keep it. Otherwise, a matrix has numbers of type float32.
	Matrices map[string][]string
	// Fill has a value for the nulls of a column, by its name. Without it, nulls are
	// an error. Null rows of text, bytes and lists ignore the value and become empty.
	//
	// The name "*" stands for all other columns. If one of them has nulls, and its type doesn't
	// hold the value, it becomes float64.
	//
	// In data over 256 MiB, that change of type can be an error instead. "*" doesn't fill images.
	Fill map[string]float64
	// FillText is like Fill for columns of text, bytes or categories.
	FillText map[string]string
	// LooseFill suits values such as the medians of a whole table. Fill and FillText may then
	// name columns that aren't read, and named columns become float64 like those of "*".
	LooseFill bool
	// Pad has a value for columns whose rows are lists, by name. Their rows get the length of
	// the longest in the batch, and the value fills the others. A column of a fixed shape that it
	// names is read as lists.
	Pad map[string]float64
	// PadMultiple rounds the length of padded rows up to a multiple, for frameworks that compile a model
	// for each shape. With 64, a batch whose longest row has 70 items gets 128. MaxLength applies first,
	// so if both are equal, all batches have that length. 0 means no rounding.
	PadMultiple int
	// MaxLength truncates longer lists of numbers, also those of Table.OneLength. It leaves other
	// columns of a fixed shape alone, unless Pad or Lists names them. 0 means no limit.
	MaxLength int
	// Lists names columns of a fixed shape that are read as ragged ones, without padding. The name
	// "*" stands for those of Table.OneLength. Other names have no effect.
	Lists []string
	// Optional names columns of lists that a row, or a file of a Stream, may lack. Such rows are empty.
	// A null within a list still needs Fill. Names of columns that aren't read have no effect.
	Optional []string
	// Checksums makes Open read all files and compare them with the checksums in
	// index.json. Open fails if there are none.
	Checksums bool
	// Alloc allocates the memory of batches. If it is nil, they use the Go heap.
	Alloc batch.Allocator

	// Nulls makes Open accept nulls that have no value in Fill. They become zero, or an
	// empty row. Table.Nulls counts them. Each batch then says which of its values were null,
	// also of filled ones: see batch.Batch.Null.
	Nulls bool
	// Whole is for the Python package, which needs the exact values of single rows. Structs, lists
	// in lists, times and decimals stay one column of the kind "value" or "json", unless Columns or
	// Matrices name their fields. Every column of a batch is ragged and on the Go heap, and has its
	// values in an internal encoding that may change.
	Whole bool
	// ImageNames is for copies of a table with Whole. An image of an Arrow or Parquet file then keeps the name
	// of its file, and its column has the kind "value". It has no effect on an index.
	ImageNames bool

	// Split chooses a split, such as "train". "train+test" joins two, and "all" joins all.
	// Without it, a directory with several splits is a *SplitError. "*" reads every file,
	// ignoring splits, data set cards and table logs. See docs/formats/files.md.
	Split string
	// Config chooses a subset among the configs of the data set card, README.md.
	Config string
	// Unread is called for each file that looks like data and isn't read, if it isn't nil.
	// Files of other splits and configs don't count.
	Unread func(file string)
	// Snapshot is nil, or a result of Table.Snapshot for the same path. Open then reads the same
	// files again. It leaves out newer files with a warning, and fails if one was changed or removed.
	Snapshot []byte

	// The other fields are for data that has to be decoded first: see Open.

	// Cache is the directory for decoded data. The default is $SHARDFEED_CACHE, or
	// shardfeed/data in the user's cache directory. If that is on a network file system or a
	// mounted bucket, it is the private directory shardfeed-UID in the temp directory.
	Cache string
	// CacheSize limits the bytes of decoded data on disk. The default is
	// $SHARDFEED_CACHE_SIZE, such as 500GB, or to leave a tenth of the disk free, or less
	// if the disk is nearly full.
	//
	// The cache also leaves a reserve of the disk free: a tenth of CacheSize, and at most 1 % of the disk.
	// The budget covers all processes that share the directory, so give them all the same one. The cache
	// exceeds it if the shards of one batch don't fit, if a stopped process holds the room, or if processes
	// can't share the budget's file. Packing plans and a decoded tar, CSV or JSON file are always stored
	// whole.
	CacheSize int64
	// CopyFiles copies the images, audio and video of a local folder, and local token files, into the cache.
	// Later epochs then spare a file server. By default they are read in place, and must not change until Close.
	CopyFiles bool
	// KeepDownloads is for a table with Whole, if one without it may follow. Remote files whose JSON
	// has objects or nulls then stay in the cache until that table has also decoded them.
	KeepDownloads bool
	// Tokens is the number of tokens in a row, for files that only have tokens. 0 means
	// 1024.
	Tokens int
	// TokenType is the type of the tokens in files that don't say it. 0 means uint16 for
	// nanoGPT's train.bin and val.bin, and an error for others.
	TokenType batch.Type
	// Documents ends rows of tokens at document boundaries. Then rows have up to Tokens tokens.
	// Megatron's index lists those boundaries. In other files, documents end with the token
	// EndOfText, which is 50256 for GPT-2.
	Documents bool
	EndOfText int
	// Marker says whether EndOfText is the "first" or the "last" token of a document. By default,
	// the first and the last token of the data tell.
	Marker string
	// Types has the types of columns of CSV files, by name: bool, int64, float64 or string.
	// Other columns have the type that fits all their values.
	//
	// In every format, the type category gives int64 codes: see Table.Categories. Names are sorted,
	// and a test or validation split has the codes of the training split beside it.
	Types map[string]string
	// Categories gives columns the type category, and has the names of their first codes.
	// Other values get the next codes, with a warning. Nulls stay null, unless Fill gives them a
	// code or FillText a name.
	Categories map[string][]string
	// CSV has settings for CSV files, with the names of pandas.read_csv: sep, header,
	// skiprows, skipfooter, skip_blank_lines, skipinitialspace, decimal, thousands, na_values,
	// quoting, escapechar and encoding. Most files need none. See docs/formats/csv.md.
	CSV map[string]string
	// Field is the key that has the rows of JSON files, such as "data" or "result.rows". Orient
	// is their layout: records, columns, index, split, table or values, as in pandas, or row if
	// each object is one row. Most files need neither. See docs/formats/json.md.
	Field, Orient string
	// SkipBad is how many rows may be left out because they can't be decoded, such as
	// lines that aren't JSON. Skipped is called for each, if it isn't nil.
	//
	// Open also accepts a directory whose index.json lists lost shards with up to that many rows.
	// These keep their numbers, and reading one gives a *[LostError].
	SkipBad int
	Skipped func(error)
	// Timeout is how long Open or a read waits for a store that is down, or for another process
	// that makes no progress. 0 means 5 minutes.
	Timeout time.Duration
	// Context ends the decoding early. If it is nil, only Close does.
	Context context.Context
	// Progress is called while Open decodes data. Several goroutines may call it.
	Progress func(Progress)
	// Stalled is called from time to time while reads have waited for a download or for decoding
	// for more than a second, and once when that wait is over.
	Stalled func(p Progress, over bool)
	// Warn is called with messages for the user, such as files that aren't read. Several
	// goroutines may call it, until the table is closed. The default is slog.Warn.
	Warn func(string)
}

// Progress says how far the work on a data set has come that isn't in Arrow files.
type Progress struct {
	Source      string
	Done, Parts int // parts, such as files, that are decoded, and all
	Rows        int // that were decoded
	// Waiting names the process or store that this process is waiting for, if any.
	Waiting string
	// Bytes were read from the files in the time Elapsed, of about TotalBytes, which is 0 if it is
	// unknown. They start again each time that the data is read, and with each wait.
	Bytes, TotalBytes int64
	Elapsed           time.Duration
}

// withDefaults sets the context and the hooks that are nil. The context carries Warn and Timeout.
func (o Options) withDefaults() Options {
	if o.Warn == nil {
		o.Warn = func(message string) { slog.Warn(message) }
	}
	if o.Unread == nil {
		o.Unread = func(string) {}
	}
	if o.Context == nil {
		o.Context = context.Background()
	}
	o.Context = format.WithWarn(o.Context, o.Warn)
	o.Context = source.WithTimeout(o.Context, o.Timeout)
	return o
}

// finding returns the options that say which files to read.
func (o Options) finding() discover.Options {
	return discover.Options{Split: o.Split, Config: o.Config, Format: o.decoding().Format, Unread: o.Unread, Snapshot: o.Snapshot}
}

// decodingOf is decoding for the files that were found.
func (o Options) decodingOf(found *discover.Found) cache.Options {
	opts := o.decoding()
	opts.Counts = found.Counts
	opts.Format.Classes, opts.Format.EveryIndex = found.Classes, o.Split == discover.EveryFile
	opts.Format.ImageNames = o.ImageNames && found.Index == nil && (found.Shards != nil || found.Format != nil && found.Format.RichTypes)
	if found.Format != nil && found.Format.Takes&format.TakesCSV != 0 && o.namesSpaces() {
		opts.Format.CSV = map[string]string{"skipinitialspace": "false"}
		maps.Copy(opts.Format.CSV, o.CSV)
	}
	return opts
}

// namesSpaces reports whether an option names a column with the spaces around it, as in " age".
func (o Options) namesSpaces() bool {
	names := slices.Concat(o.Columns, slices.Collect(maps.Keys(o.Types)), slices.Collect(maps.Keys(o.Fill)), slices.Collect(maps.Keys(o.FillText)))
	for _, of := range o.Matrices {
		names = append(names, of...)
	}
	return slices.ContainsFunc(names, func(name string) bool { return strings.Trim(name, " ") != name })
}

// reading returns the options that say how to read shards.
func (o Options) reading() mapped.Options {
	return mapped.Options{
		Selection: schema.Selection{Columns: o.Columns, AsLists: slices.Concat(o.Lists, o.Optional), Optional: o.Optional, Matrices: o.Matrices, Fill: o.Fill, FillText: o.FillText, LooseFill: o.LooseFill, Pad: o.Pad, PadMultiple: o.PadMultiple, MaxLength: o.MaxLength, Nulls: o.Nulls, Whole: o.Whole},
		Checksums: o.Checksums,
		Alloc:     o.Alloc,
		Types:     o.Types,
		Warn: func(messages []string) {
			for _, message := range messages {
				o.Warn(message)
			}
		},
	}
}

// decoding returns the options that say how to decode other files.
func (o Options) decoding() cache.Options {
	return cache.Options{
		Dir:           o.Cache,
		Size:          o.CacheSize,
		Format:        format.Options{Tokens: o.Tokens, TokenType: o.TokenType, Documents: o.Documents, EndOfText: o.EndOfText, Marker: o.Marker, Types: o.Types, CSV: o.CSV, Field: o.Field, Orient: o.Orient},
		Read:          o.reading(),
		Split:         o.Split,
		Config:        o.Config,
		SkipBad:       o.SkipBad,
		Timeout:       o.Timeout,
		CopyFiles:     o.CopyFiles,
		KeepDownloads: o.KeepDownloads,
		Skipped:       o.Skipped,
		Warn:          o.Warn,
		Progress: func(p progress.Report) {
			if o.Progress != nil {
				o.Progress(Progress(p))
			}
		},
	}
}
