package pipeline

import (
	"context"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/engine"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/shards"
)

// Data is a custom dataset for [New] and [Own], with samples numbered from 0. loop.Data is the same interface,
// for programs that train without this package.
type Data interface {
	Len() int
	// Read returns a batch with the samples of the step, such as one from batch.From. Several
	// goroutines call it at once. The pipeline sets the batch's position and padding, and releases
	// it. To mark a sample as bad, Read returns a *batch.SampleError with a number from step.Samples.
	// The step is then read again, so report all its bad samples at once, with errors.Join.
	Read(ctx context.Context, step batch.Step) (*batch.Batch, error)
}

// Own wraps custom data as a Dataset, so that it can be split, mixed, packed and so on. The Dataset contains the
// rows that exist when Own is called, and behaves like one local file. name identifies it in errors and cursors.
//
// data.Read must always return the same columns, and all requested samples in order. Open reads the first
// selected row to determine the columns. Resume detects a changed number of rows or tokens, but not changed
// values.
//
// Pack and Bucket read the selected rows at each Open to measure their lengths, and use no cache. The lengths
// must be the same in every epoch. With Pack, a changed length makes its packed row fail with a *batch.SampleError.
// Bucket only warns, and can notice the change only if the measured column is included in the batches. With
// Bucketing.Lengths, nothing is measured or checked. Config.Workers limits the concurrent reads.
//
// With Options.SkipBad, a row that fails while its length is measured is treated as empty. Pack drops it, and
// reports it to Options.Skipped with its index in data. Bucket treats it like any bad sample. Each rank
// measures independently, so the same rows must fail on all ranks. Otherwise, valid rows may be duplicated or
// skipped.
//
// The options Columns, Pad, PadMultiple, MaxLength and SkipBad in Config.Options apply to custom data. Setting
// Matrices is an error.
//
// Ragged (variable-length) bool columns are lists, as in files. Ragged uint8 columns are byte strings, which are
// neither truncated nor padded. To treat such a column as lists instead, name it in Options.Pad.
//
// The kind of a column of bytes says what the bytes represent, such as text, booleans or images. It comes from the
// first batch's Kinds. When the data is mixed with files, the column has the same kind as in those files instead.
//
// If data is a *shards.Table, such as one from records.Open, it keeps its class names and categories, and its images
// are decoded like those of files. Pass Options.Fill and Options.Types when you open that table. They cannot be
// applied later, so Open returns an error if Config.Options would change the table's values.
func Own(name string, data Data) Dataset {
	if table, ok := data.(*shards.Table); ok {
		data = handle.MustTable[*storage.Table](table) // which also has the class names and categories
	}
	return Dataset{engine.Own(name, data)}
}
