package shards

import (
	"context"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// Options configure a Table. The zero value reads all columns.
type Options struct {
	// Columns lists the columns to read, in the order in which they appear in batches. If it is empty, all
	// columns are read, in file order. A directory of images, audio or video also provides the column
	// "file_name", but only if it is listed here.
	Columns []string
	// Matrices combines several columns into one. For example, {"x": {"age", "income"}} adds a column x with
	// two numbers per row. An empty list selects all columns that are not otherwise read, except the index of
	// a pandas DataFrame. A test or validation split then uses the column order of the training split next to it.
	// Matrices come last in a batch, unless they are listed in Columns.
	//
	// If all its columns have the same integer type, a matrix has that type. Otherwise its type is float32.
	Matrices map[string][]string
	// Fill maps column names to the values that replace their nulls. By default, nulls are an error.
	// In text, binary and list columns, a null row becomes empty regardless of the value.
	//
	// The name "*" applies to all other columns except images. If such a column has nulls and its type cannot
	// represent the value, it is converted to float64. In datasets over 256 MiB, this may be an error instead.
	Fill map[string]float64
	// FillText is like Fill for columns of text, bytes, categories or hash codes.
	FillText map[string]string
	// Pad maps the names of list columns to padding values. Rows are padded to the length of the longest row
	// in the batch. A fixed-shape column that is named here is read as a list column.
	Pad map[string]float64
	// PadMultiple rounds the length of padded rows up to a multiple, for frameworks that compile a model
	// for each shape. With 64, a batch whose longest row has 70 items gets 128. MaxLength applies first,
	// so if both are equal, all batches have that length. 0 means no rounding.
	PadMultiple int
	// MaxLength truncates longer lists of numbers, including variable-length lists whose rows all have one length. It spares other
	// fixed-shape columns, and vectors such as embeddings: lists that have one length in the first rows of the first
	// file, unlike the tokens. A column that is named in Pad or Lists is always truncated. 0 means no limit.
	MaxLength int
	// Lists specifies fixed-shape columns to read as ragged (variable-length) columns, without padding. The name
	// "*" selects the columns that were written as variable-length lists, but whose rows all have the same length.
	// Any other name is ignored.
	Lists []string
	// Optional specifies list columns that may be missing from a row, or from a file of a Stream. Missing lists
	// are read as empty. A null within a list still requires Fill. Columns that are not read are ignored.
	Optional []string
	// Checksums makes Open read all files and compare them with the checksums in
	// index.json. Open fails if there are none.
	Checksums bool
	// Alloc allocates the memory of batches. If it is nil, they use the Go heap.
	Alloc batch.Allocator

	// Nulls allows nulls in columns that have no value in Fill. They are read as zero or as an empty row, and
	// [Table.Nulls] counts them. Each batch then records which values were null, including filled ones.
	// See batch.Batch.Null.
	Nulls bool

	// Format specifies the format of text files, regardless of their extensions and contents: "text" for one row per
	// line, including blank lines, "csv" for a table, or "json" for JSON and JSON Lines. If it is empty, the format is
	// detected. Compression is always detected. See docs/formats/files.md.
	Format string
	// Split selects a split, such as "train". "train+test" concatenates two splits, and "all" concatenates all.
	// If Split is empty and a directory or pattern has several splits, Open returns a *[SplitError]. "*" reads every
	// file, ignoring splits, dataset cards and table logs. See docs/formats/files.md.
	Split string
	// Config selects one of the configs (subsets) in the dataset card, README.md.
	Config string
	// Unread, if not nil, is called for each file that looks like data but is not read.
	// It is not called for files of other splits and configs.
	Unread func(file string)

	// The remaining fields apply to data that must be decoded first. See Open.

	// Cache is the directory for decoded data. The default is $SHARDFEED_CACHE, or
	// shardfeed/data in the user's cache directory. If that is on a network file system or a
	// mounted bucket, it is the private directory shardfeed-UID in the temp directory.
	Cache string
	// CacheSize limits the bytes of decoded data on disk. The default is
	// $SHARDFEED_CACHE_SIZE, such as 500GB, or to leave a tenth of the disk free, or less
	// if the disk is nearly full.
	//
	// The cache also keeps some disk space free: a tenth of CacheSize, but at most 1% of the disk.
	// The limit applies to all processes that share the directory together, so use the same value in each.
	//
	// The cache exceeds the limit if the shards of one batch do not fit, if a stopped process has reserved the
	// space, or if processes cannot share the file that tracks usage. Packing plans and decoded tar, CSV and JSON
	// files are always stored in full.
	CacheSize int64
	// CopyFiles copies local image, audio, video and token files into the cache, which reduces the load on a
	// file server in later epochs. By default, these files are read in place and must not change until Close.
	CopyFiles bool
	// Tokens is the number of tokens per row in token files. 0 means 1024.
	Tokens int
	// TokenType is the element type of token files that do not declare one. It defaults to uint16 for
	// nanoGPT's train.bin and val.bin, and is required for other such files.
	TokenType batch.Type
	// Documents ends rows of tokens at document boundaries. Then rows have up to Tokens tokens.
	// Megatron's index lists those boundaries. In other files, documents end with the token
	// EndOfText, which is 50256 for GPT-2.
	Documents bool
	EndOfText int
	// Marker specifies whether EndOfText is the "first" or the "last" token of a document. By default,
	// this is inferred from the first and last tokens of the data.
	Marker string
	// Types sets the types of CSV columns by name: bool, int64, float64 or string.
	// The types of other columns are inferred from all their values. If a numeric JSON or CSV column has
	// different types in the sources of pipeline.Concat or pipeline.Mix, set it to float64.
	//
	// In any format, the type category converts values to int64 codes (see [Table.Categories]). Codes follow the
	// sorted order of the names. A test or validation split uses the codes of the training split next to it.
	//
	// The type hash:N, such as hash:1000000, converts text, bytes and integers to int64 codes below N, without a list
	// of names. A code is the XXH3-64 hash of the value's text, modulo N. A list gets one code for each item.
	//
	// The type time[UNIT], such as time[us], sets the unit in which batches count a column's dates, times or
	// durations. UNIT is W, D, h, m, s, ms, us or ns. Finer values are rounded down. By default, a column has the
	// finest unit of its files.
	Types map[string]string
	// Categories makes columns categorical, and lists their category names in code order. Values that are not
	// listed get the next codes, with a warning. Nulls stay null, unless Fill specifies a code or FillText a name.
	Categories map[string][]string
	// CSV contains settings for CSV files, named as in pandas.read_csv: sep, header,
	// skiprows, skipfooter, skip_blank_lines, skipinitialspace, decimal, thousands, na_values,
	// quoting, escapechar and encoding. Most files need none. See docs/formats/csv.md.
	CSV map[string]string
	// Field is the key that contains the rows in JSON files, such as "data" or "result.rows". Orient
	// is their layout: records, columns, index, split, table or values, as in pandas, or row if
	// each object is one row. Most files need neither. See docs/formats/json.md.
	Field, Orient string
	// SkipBad is the maximum number of rows to skip because they cannot be decoded, such as lines that are not
	// valid JSON, and images that are missing from a directory. Skipped is called for each skipped row. If it is
	// nil, Warn is called instead. If a table in the cache lacks rows that an earlier Open has skipped, Warn gets their number.
	//
	// Open also accepts a directory whose index.json lists missing shards with up to SkipBad rows in total.
	// These rows keep their indices, and reading one returns a *[LostError].
	SkipBad int
	Skipped func(error)
	// Timeout is how long Open or a read waits for unavailable storage, or for another process
	// that makes no progress. 0 means 5 minutes.
	Timeout time.Duration
	// Context cancels decoding. If it is nil, only Close stops decoding early.
	Context context.Context
	// Progress is called while Open decodes data. It may be called concurrently.
	Progress func(Progress)
	// Stalled is called periodically while reads have been waiting for a download or for decoding
	// for more than a second, and once when that wait is over.
	Stalled func(p Progress, over bool)
	// Warn receives warnings for the user, for example about files that are not read. It may be called
	// concurrently until the table is closed. The default is slog.Warn.
	Warn func(string)
}

// Progress reports how much of a dataset has been decoded. Source is the dataset's path. Done and Parts count the decoded
// and the total parts, such as files, and Rows counts the decoded rows. Waiting names the process or storage service
// that this process is waiting for, if any.
//
// Bytes is the number of bytes read during Elapsed, and TotalBytes is the estimated total, or 0 if unknown.
// These fields are reset for each pass over the data and for each wait.
type Progress = storage.Progress
