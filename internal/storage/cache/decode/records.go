package decode

import (
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/mapped"
)

// Records converts blocks to the given types as a Decoder would, and returns them as record batches for an in-memory
// table. It also returns the types, annotated with any conversion errors and warnings. It modifies blocks.
func Records(name string, types []format.Column, blocks [][]format.Column) (mapped.Records, []format.Column) {
	d := Decoder{Name: name, Types: types, faults: map[string]string{}, notes: map[string]string{}}
	records := mapped.Records{Name: name, Options: FileOptions(types)}
	if blocks == nil { // a table needs at least one record batch
		blocks = [][]format.Column{make([]format.Column, len(types))}
	}
	for _, block := range blocks {
		for i, c := range block {
			block[i] = d.convert(c, types[i])
		}
	}
	for len(blocks) > 0 {
		n := countJoinable(blocks)
		var record ipcfile.Record
		for i := range blocks[0] {
			c := joinColumn(blocks[:n], i)
			record.Columns = append(record.Columns, c.Column)
			record.Null = append(record.Null, ipcfile.Null{Rows: c.Null, Values: c.NullValues})
		}
		records.Records = append(records.Records, record)
		blocks = blocks[n:]
	}
	return records, d.typesWithFaults()
}

// joinedColumnBytes limits the average size of a column in a record that consists of several blocks. A table keeps
// a few hundred bytes for each column of each record, so copying larger blocks would gain little.
const joinedColumnBytes = 32 << 10

// countJoinable returns how many leading blocks to concatenate into one record batch. The result is at least 1.
func countJoinable(blocks [][]format.Column) int {
	// In a very wide table, a single column could use up the allowance of all columns. The second limit keeps that
	// column far below the maximum block size; 64 is only a safety margin.
	space := min(joinedColumnBytes*len(blocks[0]), format.MaxBlockBytes/64)
	largeBlock := space / 8 // copying a block of this size takes much more memory than joining it saves
	for n, block := range blocks {
		size := 0
		for i := range block {
			size += len(block[i].Data) + 4*len(block[i].Offsets)
		}
		space -= size
		if space < 0 || size > largeBlock {
			return max(n, 1)
		}
	}
	return len(blocks)
}

// joinColumn concatenates column i of all blocks.
func joinColumn(blocks [][]format.Column, i int) format.Column {
	if len(blocks) == 1 {
		return blocks[0][i]
	}
	joined := blocks[0][i].Empty()
	size := 0
	for _, block := range blocks {
		size += len(block[i].Data)
	}
	joined.Data = make([]byte, 0, size)
	if joined.Ragged() {
		joined.Offsets = []int32{0}
	}
	for _, block := range blocks {
		format.AppendRows(&joined, &block[i])
	}
	return joined
}

// FileOptions returns the Arrow file options that describe columns of the given types.
func FileOptions(types []format.Column) ipcfile.Options {
	opts := ipcfile.Options{Kinds: map[string]ipcfile.Kind{}, Classes: map[string][]string{}, Paths: ipcfile.Paths{}, Pack: true, ByteLists: true}
	for _, c := range types {
		opts.Kinds[c.Name] = c.Kind
		opts.Classes[c.Name] = c.Classes
		opts.Paths.Add(c.Name, c.Path)
		if c.Index {
			opts.Index = append(opts.Index, c.Name)
		}
	}
	return opts
}
