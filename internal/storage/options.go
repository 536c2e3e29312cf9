package storage

import (
	"context"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/remote/redact"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/rows/skipping"
	"github.com/shardfeed/shardfeed/internal/storage/cache"
	"github.com/shardfeed/shardfeed/internal/storage/columns/schema"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storage/source/progress"
)

// Options mirrors shards.Options, which documents the fields that both have.
type Options struct {
	Columns  []string
	Matrices map[string][]string
	Fill     map[string]float64
	FillText map[string]string
	// LooseFill allows Fill and FillText to include columns that are not read, and converts named columns to
	// float64 when necessary, as "*" does. It is useful for values computed from a whole table, such as medians.
	LooseFill bool
	Pad       map[string]float64
	// LoosePad ignores the names in Pad that are not columns or are text columns, and allows MaxLength without a
	// list column. A pipeline with a Config.Transform sets it, and pads those columns after the transform.
	LoosePad    bool
	PadMultiple int
	MaxLength   int
	Lists       []string
	Optional    []string
	Checksums   bool
	Alloc       batch.Allocator

	Nulls bool
	// Whole preserves the exact values of individual rows, for the Python package. Structs, nested lists, times
	// and decimals each remain one column of kind "value" or "json", unless their fields are named in Columns or
	// Matrices. Every column of a batch is then ragged, is allocated on the Go heap, and uses an internal
	// encoding that may change.
	Whole bool
	// ImageNames preserves the file names of images in Arrow and Parquet files when a table is copied with Whole.
	// Image columns then have the kind "value". It has no effect when opening an index.
	ImageNames bool

	Format string
	Split  string
	Config string
	Unread func(file string)
	// Snapshot, if not nil, makes Open read the same files as before. It must come from [Table.Snapshot] for the
	// same path. Open skips newer files with a warning, and fails if a file was changed or removed.
	Snapshot []byte

	Cache     string
	CacheSize int64
	CopyFiles bool
	// KeepDownloads avoids a second download when a dataset is opened first with Whole and then without it.
	// Remote JSON files that contain objects or nulls stay in the cache until the second table has decoded them.
	KeepDownloads bool
	Tokens        int
	TokenType     batch.Type
	Documents     bool
	EndOfText     int
	Marker        string
	Types         map[string]string
	Categories    map[string][]string
	CSV           map[string]string
	Field, Orient string
	SkipBad       int
	Skipped       func(error)
	Timeout       time.Duration
	Context       context.Context
	Progress      func(Progress)
	Stalled       func(p Progress, over bool)
	Warn          func(string)
	// Notes receives the notes about the dataset. WithDefaults sets it to a sink that passes the warnings to Warn.
	Notes note.Sink
	// IsReopened says that the caller has opened the dataset before, so that the warning about its bad rows is omitted.
	IsReopened bool
	// DeferredTypes lists the values in Types that the caller converts to. There is no warning if they have no effect.
	DeferredTypes []string

	corrections func() []correction.Correction // see logCorrections
	exemptions  *schema.Exemptions             // see findFixedLists
	inherited   inheritance                    // see inheritFromTrainingSplit
	run         string                         // see joinRunIfModTimeUnknown
}

// Progress reports how much of a dataset has been decoded.
type Progress struct {
	Source      string
	Done, Parts int // the number of decoded parts (such as files), and the total number
	Rows        int // the number of decoded rows
	// Waiting names the process or store that this process is waiting for, if any.
	Waiting string
	// Bytes is the number of bytes read during Elapsed, and TotalBytes is the estimated total, or 0 if unknown.
	// These fields are reset for each pass over the data and for each wait.
	Bytes, TotalBytes int64
	Elapsed           time.Duration
}

// WithDefaults returns a copy of o with defaults for a nil Context, Warn or Unread. It also sets Notes, and attaches
// Timeout to the context.
func (o Options) WithDefaults() Options {
	if o.Warn == nil {
		o.Warn = func(message string) { slog.Warn(message) }
	}
	o.Notes = note.Show(o.Warn)
	if o.Unread == nil {
		o.Unread = func(string) {}
	}
	if o.Context == nil {
		o.Context = context.Background()
	}
	o.Context = source.WithTimeout(o.Context, o.Timeout)
	return o
}

// DiscoverOptions returns the subset of o that determines which files are read.
func (o Options) DiscoverOptions() discover.Options {
	return discover.Options{
		Split: o.Split, Config: o.Config, Format: o.cacheOptions().Format, Unread: o.Unread, Notes: o.Notes, Snapshot: o.Snapshot, Columns: o.Columns,
	}
}

// CacheOptionsFor is like cacheOptions, but adds the settings that depend on the discovered files, such as row counts
// and class names.
func (o Options) CacheOptionsFor(found *discover.Found) cache.Options {
	opts := o.cacheOptions()
	opts.Counts, opts.Format.PartitionTypes = found.Counts, found.PartitionTypes
	opts.Format = found.Card.Apply(opts.Format)
	opts.Format.Classes, opts.Format.EveryIndex = found.Classes, o.Split == discover.EveryFile
	opts.Format.Required, opts.Format.Choice = found.Required, found.Choice
	opts.Format.Members, opts.Format.ArraySplits, opts.Format.OtherSamples = found.Members, found.ArraySplits, found.OtherSamples
	opts.Format.ImageNames = o.ImageNames && found.Index == nil && (found.Shards != nil || found.Format != nil && found.Format.RichTypes)
	if found.Format != nil && found.Format.Takes&format.TakesCSV != 0 && o.hasUntrimmedColumnName() {
		settings := map[string]string{"skipinitialspace": "false"}
		maps.Copy(settings, opts.Format.CSV)
		opts.Format.CSV = settings
	}
	return opts
}

// hasUntrimmedColumnName reports whether any option refers to a column name with leading or trailing spaces, such as
// " age".
func (o Options) hasUntrimmedColumnName() bool {
	names := slices.Concat(o.Columns, slices.Collect(maps.Keys(o.Types)), slices.Collect(maps.Keys(o.Fill)), slices.Collect(maps.Keys(o.FillText)))
	for _, of := range o.Matrices {
		names = append(names, of...)
	}
	return slices.ContainsFunc(names, func(name string) bool { return strings.Trim(name, " ") != name })
}

// readOptions returns the subset of o that controls how rows are read from memory-mapped shards.
func (o Options) readOptions() mapped.Options {
	hashes, _ := o.splitTypes()
	var arrangeMatrix func([]string)
	if o.inherited.matrix != nil {
		arrangeMatrix = o.inherited.matrix.Arrange
	}
	return mapped.Options{
		Selection: schema.Selection{
			Arrange:     arrangeMatrix,
			Columns:     o.Columns,
			AsLists:     slices.Concat(o.Lists, o.Optional),
			Optional:    o.Optional,
			Matrices:    o.Matrices,
			Fill:        o.Fill,
			FillText:    o.FillText,
			Hashes:      hashes,
			LooseFill:   o.LooseFill,
			LoosePad:    o.LoosePad,
			Pad:         o.Pad,
			PadMultiple: o.PadMultiple,
			MaxLength:   o.MaxLength,
			Exemptions:  o.exemptions,
			Nulls:       o.Nulls,
			Whole:       o.Whole,
		},
		Checksums:     o.Checksums,
		Alloc:         o.Alloc,
		Types:         o.Types,
		Coded:         slices.Sorted(maps.Keys(hashes)),
		Notes:         o.Notes,
		DeferredTypes: o.DeferredTypes,
	}
}

// cacheOptions returns the subset of o that controls how files are decoded into the cache.
func (o Options) cacheOptions() cache.Options {
	hashes, types := o.splitTypes()
	var widenings format.Widenings
	if o.inherited.types != nil {
		widenings = o.inherited.types.Widenings
	}
	return cache.Options{
		Dir:  o.Cache,
		Size: o.CacheSize,
		Format: format.Options{
			Format:    o.Format,
			Tokens:    o.Tokens,
			TokenType: o.TokenType,
			Documents: o.Documents,
			EndOfText: o.EndOfText,
			Marker:    o.Marker,
			Types:     types,
			Hashes:    hashes,
			Units:     o.timeUnits(),
			Widenings: widenings,
			CSV:       o.CSV,
			Field:     o.Field,
			Orient:    o.Orient,
		},
		Read:          o.readOptions(),
		Run:           o.run,
		Split:         o.Split,
		Config:        o.Config,
		SkipBad:       o.SkipBad,
		Timeout:       o.Timeout,
		CopyFiles:     o.CopyFiles,
		KeepDownloads: o.KeepDownloads,
		Skipped:       skipping.OrWarn(o.Skipped, o.Warn),
		Notes:         o.Notes,
		IsReopened:    o.IsReopened,
		Progress: func(p progress.Report) {
			if o.Progress != nil {
				o.Progress(Progress(p))
			}
		},
	}
}

// startProgressMonitor configures o to track the bytes read, and to report them to o.Progress and o.Stalled. Call
// finishOpen once the dataset is open, to stop the calls to o.Progress.
func (o *Options) startProgressMonitor(path string) (finishOpen func()) {
	onProgress, onStall := o.Progress, o.Stalled
	if onProgress == nil && onStall == nil {
		return func() {}
	}
	ctx, m := progress.NewMonitor(o.WithDefaults().Context, redact.Path(path), func(p progress.Report) {
		if onProgress != nil {
			onProgress(Progress(p))
		}
	}, func(p progress.Report, over bool) {
		if onStall != nil {
			onStall(Progress(p), over)
		}
	})
	o.Context, o.Progress = ctx, func(p Progress) { m.Update(progress.Report(p)) }
	return m.MarkOpened
}

// logCorrections makes o.corrections return the sorted corrections of the dataset that is being opened. o must have its
// defaults.
func (o *Options) logCorrections() {
	user := o.Notes
	corrections, collected := user.Collect()
	o.corrections = func() []correction.Correction { return note.Corrections(collected()) }
	o.Notes = user.Redirect(func(n note.Note) {
		if n.Kind == note.KindCorrection {
			corrections.Add(n)
		} else {
			user.Add(n)
		}
	})
}

// describe formats the nonzero options that affect the rows, as space-separated Name=value pairs. Fields added to
// Options are included automatically, unless this method clears them.
func (o Options) describe() string {
	o.Cache = ""
	o.CacheSize = 0
	o.CopyFiles = false
	o.KeepDownloads = false
	o.Checksums = false
	o.Lists = nil
	o.Snapshot = nil
	o.Timeout = 0
	o.Notes, o.IsReopened, o.DeferredTypes = note.Discard, false, nil
	var set []string
	for field, value := range reflect.ValueOf(o).Fields() {
		switch value.Kind() {
		case reflect.Func, reflect.Interface, reflect.Pointer:
			continue
		case reflect.Map, reflect.Slice:
			if value.Len() == 0 {
				continue
			}
		}
		if field.IsExported() && !value.IsZero() {
			set = append(set, field.Name+"="+strings.TrimPrefix(stabletext.Sprintf("%#v", value), field.Type.String()))
		}
	}
	return strings.Join(set, " ")
}
