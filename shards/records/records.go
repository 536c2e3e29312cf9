// Package records converts between Arrow records and batches.
//
// Records are read in the same way as Arrow files: struct fields become columns, lists of text become JSON, and nulls
// require Options.Nulls or Fill. The only unsupported feature is categories. All functions copy the data and keep no
// reference to their argument.
//
// The package uses the record type of arrow/go/v15. For any other version of Arrow, use [OpenIPC].
package records

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/apache/arrow/go/v15/arrow"
	"github.com/apache/arrow/go/v15/arrow/ipc"
	"github.com/apache/arrow/go/v15/arrow/memory"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/mirror"
	"github.com/shardfeed/shardfeed/internal/handle"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	arrowfile "github.com/shardfeed/shardfeed/internal/storage/format/arrow"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/shards"
)

// Open returns a table with the rows of the given records, which must all have the same schema. To shuffle the rows,
// pass the table to pipeline.Own, or pass its Read method to loader.New. The caller must close the table.
func Open(records []arrow.Record, opts shards.Options) (*shards.Table, error) {
	if len(records) == 0 || slices.Contains(records, nil) {
		return nil, errors.New("records: Open was called with no records or with a nil record")
	}
	for i, record := range records {
		if !record.Schema().Equal(records[0].Schema()) {
			return nil, fmt.Errorf("records: schema mismatch: record %d has the fields %v, but the first record has %v",
				i, record.Schema().Fields(), records[0].Schema().Fields())
		}
	}
	part, err := arrowfile.PartFromRecords(context.Background(), note.Discard, "records", records)
	if err != nil {
		return nil, fmt.Errorf("records: %w", err)
	}
	return openPart(part, opts)
}

// OpenIPC is like [Open] for the rows of an Arrow IPC stream. Every version of Arrow writes that format, so use it for
// the records of arrow-go v18, which DuckDB and ADBC return, or for the output of another process.
//
// OpenIPC reads r up to the stream's end marker, and no further. A stream without that marker may have lost rows, so
// it is an error. Until OpenIPC returns, it needs memory for two to three copies of the rows. For a large result, write
// the stream to a file named *.arrow instead, and open it with [shards.Open], which memory-maps the file.
func OpenIPC(r io.Reader, opts shards.Options) (*shards.Table, error) {
	part, err := arrowfile.PartFromStream(cmp.Or(opts.Context, context.Background()), note.Discard, "IPC stream", r)
	if err != nil {
		return nil, fmt.Errorf("records: failed to read the IPC stream: %w", err)
	}
	return openPart(part, opts)
}

// ToBatch converts a record to a batch whose samples are numbered from 0. The caller must release the batch. To convert
// a stream of records, call it in the prepare function of loader.Map, which releases each batch after the loop body.
//
// Each record is treated as a separate file. Nested lists therefore become a tensor in a batch where they all have
// the same length, and JSON otherwise. batch.Scan reads both.
//
// ToBatch caches its conversion plans for the last few schemas and options, so small records are cheap. A plan cannot
// be reused if the record's values determine a column's type, as with nested lists, if its lists contain nulls or are
// padded or truncated, or if Options.FillText applies. Planning costs tens of microseconds per column, so such
// records should have thousands of rows.
func ToBatch(record arrow.Record, opts shards.Options) (*batch.Batch, error) {
	if record == nil {
		return nil, errors.New("records: ToBatch called with a nil record")
	}
	entry := cachedPlans.getOrCreate(record.Schema(), opts)
	known := entry.plan.Load()
	isCancelled := opts.Context != nil && opts.Context.Err() != nil
	if known != nil && !isCancelled {
		if columns, ok := known.read(record); ok {
			return known.assemble(columns, opts.Alloc)
		}
	}
	b, err := readAsTable(record, opts)
	if err == nil && known == nil {
		entry.buildPlan(record, b, opts)
	}
	return b, err
}

// readAsTable is the slow path of ToBatch. It converts record by opening it as an in-memory table and reading all
// rows.
func readAsTable(record arrow.Record, opts shards.Options) (*batch.Batch, error) {
	table, err := Open([]arrow.Record{record}, opts)
	if err != nil {
		return nil, err
	}
	defer table.Close()
	b, err := table.Read(context.Background(), firstRows(table.Len()))
	if err == nil {
		b.Traits.Unnumbered = true
	}
	return b, err
}

// firstRows returns a step with the samples from 0 to n-1.
func firstRows(n int) batch.Step {
	step := batch.Step{Samples: make([]int, n)}
	for i := range step.Samples {
		step.Samples[i] = i
	}
	return step
}

// FromBatch converts a batch to the record that shards.Writer.WriteBatch would store. Nulls are preserved, and padding
// samples are omitted. The record has the column types of the batch, so times are integers and decoded images
// are numbers. A bfloat16 column is an error, because Arrow has no such type.
//
// The record's memory comes from alloc, or from Arrow's default if that is nil. The caller releases it.
func FromBatch(b *batch.Batch, alloc memory.Allocator) (arrow.Record, error) {
	var content bytes.Buffer
	if err := mapped.EncodeBatch(&content, b); err != nil {
		return nil, err
	}
	if alloc == nil {
		alloc = memory.DefaultAllocator
	}
	file, err := ipc.NewFileReader(bytes.NewReader(content.Bytes()), ipc.WithAllocator(alloc))
	if err != nil {
		return nil, fmt.Errorf("records: %w", err)
	}
	defer file.Close()
	all, err := file.Record(0)
	if err != nil {
		return nil, fmt.Errorf("records: %w", err)
	}
	return all.NewSlice(0, int64(b.Rows())), nil
}

// openPart decodes part into a table in memory.
func openPart(part format.Part, opts shards.Options) (*shards.Table, error) {
	table, err := storage.OpenPart(part, mirror.To[storage.Options](opts))
	if err != nil {
		return nil, err
	}
	return handle.WithTable(new(shards.Table), table), nil
}
