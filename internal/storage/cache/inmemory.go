package cache

import (
	"context"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/format/retype"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// DecodeInMemory decodes part as Open would, but into memory, and returns the table and its column types. The columns
// named in floats are converted to float64. part.Columns must be set, and part.Read must not reuse buffers between
// blocks, except for JSON columns.
func DecodeInMemory(ctx context.Context, part format.Part, floats []string, opts mapped.Options) (*mapped.Table, []format.Column, error) {
	part = retype.New(retype.Options{Floats: floats}, nil).Part(part)
	var blocks [][]format.Column
	err := part.Read(ctx, opts.Notes, func(columns []format.Column) error {
		for i, c := range columns {
			if c.Kind == ipcfile.JSON {
				columns[i].Data = slices.Clone(c.Data)
			}
		}
		blocks = append(blocks, columns)
		return nil
	})
	if err != nil {
		return nil, nil, err
	}
	types := slices.Clone(part.Columns)
	for i := range types {
		if types[i].Unsure {
			needs := newTypeConstraints()
			for _, block := range blocks {
				needs.add(block[i])
			}
			needs.apply(&types[i])
		}
	}
	for _, block := range blocks { // a schema does not tell whether the codes of JSON values are lists
		for i, c := range block {
			if opts.Hashes[c.Name] > 0 && c.Ragged() && len(types[i].Shape) == 0 {
				types[i].Shape = format.Ragged
			}
		}
	}
	records, types := decode.Records(part.Name, types, blocks)
	name := part.Name // so that Check does not keep the part's rows alive
	records.Check = func(_ string, read []ipcfile.Column) error { return checkFaults(name, types, read, opts.Notes) }
	table, err := mapped.OpenRecords(records, opts)
	return table, types, err
}
