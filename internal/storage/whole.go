package storage

import (
	"iter"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/discover"
)

// This file opens the files of a flat table a second time, with Options.Whole.

// Originals describes how to read the original values of a table whose batches lose details, such as decimal digits,
// time zones, and which fields an object has.
type Originals struct {
	Path         string
	Whole        Options // reads the original values, without filling, padding or truncation
	Flat         Options // the options of the table itself
	HasRichTypes bool    // whether the files can contain types that JSON lacks

	mu     sync.Mutex
	reader OriginalsReader                            // nil until it is opened
	epoch  func(epoch, skip int) iter.Seq[batch.Step] // the argument of the last call to Table.Follow
}

// An OriginalsReader reads original values alongside a table. It follows that table's order, and is closed with it.
type OriginalsReader interface {
	Follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error
	Close() error
}

// Originals returns nil if the batches of t preserve the original values.
func (t *Table) Originals() *Originals { return t.originals }

func newOriginals(t *Table, path string, found *discover.Found, opts Options) *Originals {
	typed := found.Shards != nil || found.Index != nil || found.Format != nil && found.Format.RichTypes
	nested := slices.ContainsFunc(t.columns, func(c Column) bool { return strings.Contains(c.Name, ".") })
	if !typed && !nested || opts.Whole {
		return nil
	}
	return &Originals{Path: path, Whole: t.wholeOptions(opts), Flat: opts, HasRichTypes: typed}
}

// Reader returns the result of the first successful call to open, which all copies of the table share.
func (o *Originals) Reader(open func() (OriginalsReader, error)) (OriginalsReader, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.reader != nil {
		return o.reader, nil
	}
	reader, err := open()
	if err != nil {
		return nil, err
	}
	if o.reader = reader; o.epoch != nil {
		err = reader.Follow(o.epoch)
	}
	return reader, err
}

// follow forwards the order given to Table.Follow to the reader, now or when it is opened.
func (o *Originals) follow(epoch func(epoch, skip int) iter.Seq[batch.Step]) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.epoch = epoch
	if o.reader == nil {
		return nil
	}
	return o.reader.Follow(epoch)
}

func (o *Originals) close() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.reader == nil {
		return nil
	}
	return o.reader.Close()
}

// OpenWithHiddenKeys opens the files of t again with Options.Whole. It returns nil if the rows cannot have keys that
// the batches lack. It applies only to a table without Originals.
func (t *Table) OpenWithHiddenKeys() (*Table, error) {
	if t.openWhole == nil {
		return nil, nil
	}
	return t.openWhole()
}

// wholeOptions derives from opts the options for reopening the files of t with Options.Whole, which reads the
// original values without flattening, filling, padding or truncation.
func (t *Table) wholeOptions(opts Options) Options {
	opts.Fill, opts.FillText, opts.Pad, opts.MaxLength = nil, nil, nil, 0
	opts.Whole, opts.Nulls, opts.Checksums = true, true, false
	opts.Snapshot = t.snapshot
	opts.Alloc, opts.Unread, opts.Progress, opts.Skipped = nil, nil, nil, nil
	opts.Warn = func(string) {} // the first Open has already issued the warnings
	return opts
}

// ForDeclaredTypes returns the options that read the files' keys unchanged, and without warnings or callbacks.
func (o Options) ForDeclaredTypes() Options {
	o.Whole, o.Nulls, o.Checksums = true, true, false
	o.Matrices, o.Fill, o.FillText, o.Pad, o.Categories, o.MaxLength = nil, nil, nil, nil, nil, 0
	o.Alloc, o.Unread, o.Progress, o.Skipped, o.Warn = nil, nil, nil, nil, func(string) {}
	o.Types = maps.Clone(o.Types)
	maps.DeleteFunc(o.Types, func(_, name string) bool { return name == "category" })
	return o
}
