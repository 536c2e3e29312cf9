// Package records converts between Arrow's records and batches.
//
// Records are read as an Arrow file with the same rows is: the fields of structs become columns, lists of text become
// JSON, and nulls need Options.Nulls or Fill. Only categories are refused. All functions copy the data, and keep no
// reference to their argument.
//
// The records are those of arrow/go/v15. [OpenIPC] takes data from any other version of Arrow.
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
	"github.com/shardfeed/shardfeed/shards"
	arrowfile "github.com/shardfeed/shardfeed/shards/internal/format/arrow"
	"github.com/shardfeed/shardfeed/shards/internal/mapped"
)

// Open returns a table with the rows of some records, which have one schema. To shuffle it, pass it to pipeline.Own, or
// its method Read to loader.New. The caller closes it.
func Open(records []arrow.Record, opts shards.Options) (*shards.Table, error) {
	if len(records) == 0 || slices.Contains(records, nil) {
		return nil, errors.New("records: Open requires at least one record, and records must not be nil")
	}
	for i, record := range records {
		if !record.Schema().Equal(records[0].Schema()) {
			return nil, fmt.Errorf("records: schema mismatch: record %d has the fields %v, but the first record has %v",
				i, record.Schema().Fields(), records[0].Schema().Fields())
		}
	}
	part, err := arrowfile.PartOf(context.Background(), "records", records)
	if err != nil {
		return nil, fmt.Errorf("records: %w", err)
	}
	return shards.OpenPart(part, opts)
}

// OpenIPC is like [Open] for the rows of an Arrow IPC stream. Every version of Arrow writes that format, so use it for
// the records of arrow-go v18, which DuckDB and ADBC return, or for the output of another process.
//
// OpenIPC reads r up to the stream's end marker, and no further. A stream without that marker may have lost rows, so
// it is an error. Until OpenIPC returns, the rows are in memory twice.
func OpenIPC(r io.Reader, opts shards.Options) (*shards.Table, error) {
	part, err := arrowfile.PartOfStream(cmp.Or(opts.Context, context.Background()), "IPC stream", r)
	if err != nil {
		return nil, fmt.Errorf("records: failed to read the IPC stream: %w", err)
	}
	return shards.OpenPart(part, opts)
}

// ToBatch returns the rows of a record as the samples from 0 on. The caller releases the batch. For a stream, call
// it in the prepare function of loader.Map, which then releases the batch after the loop's body.
//
// Each record counts as a file of its own. So lists in lists are a tensor in one batch, if they have one length
// there, and JSON in another. batch.Scan reads both.
//
// ToBatch keeps its plans for the last few schemas and options, so small records are cheap. A record is planned on its
// own if its values decide a column's type, as with lists in lists, if its lists contain nulls or are padded or
// truncated, or if Options.FillText applies. That costs tens of microseconds for each column, so give such records
// thousands of rows.
func ToBatch(record arrow.Record, opts shards.Options) (*batch.Batch, error) {
	if record == nil {
		return nil, errors.New("records: ToBatch called with a nil record")
	}
	entry := cachedPlans.find(record.Schema(), opts)
	known := entry.plan.Load()
	isCancelled := opts.Context != nil && opts.Context.Err() != nil
	if known != nil && !isCancelled {
		if columns, ok := known.read(record); ok {
			return known.assemble(columns, opts.Alloc)
		}
	}
	b, err := readAsTable(record, opts)
	if err == nil && known == nil {
		entry.learn(record, b, opts)
	}
	return b, err
}

// readAsTable is ToBatch for any record and options.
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

// FromBatch returns the record that shards.Writer.WriteBatch would store: the rows of a batch with their nulls, and
// without the padding samples. Its columns are those of the batch, so times are integers, and decoded images
// are numbers. Arrow has no bfloat16, so that type is an error.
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
