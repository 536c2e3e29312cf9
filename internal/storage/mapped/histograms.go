package mapped

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/index/manifest"
)

// histograms builds per-shard histograms of row lengths for the integer list columns that a Writer writes.
type histograms struct {
	finished []histogram.Shard
	current  map[string]map[int]int // row counts for the current shard, keyed by column and then by length
}

func (h *histograms) add(columns []batch.Column, kinds map[string]string) {
	for _, c := range columns {
		isBinary := c.Type == batch.Uint8 && len(c.Shape) == 1 && kinds[c.Name] != "number"
		if !c.Ragged() || c.Type >= batch.Float16 || isBinary {
			continue
		}
		if h.current == nil {
			h.current = map[string]map[int]int{}
		}
		rows := h.current[c.Name]
		if rows == nil {
			rows = map[int]int{}
			h.current[c.Name] = rows
		}
		for i := range c.Rows {
			rows[int(c.Offsets[i+1]-c.Offsets[i])]++
		}
	}
}

func (h *histograms) finish(s manifest.Shard) {
	columns := map[string]histogram.Counts{}
	for name, rows := range h.current {
		columns[name] = histogram.Encode(rows)
	}
	h.finished, h.current = append(h.finished, histogram.Shard{Rows: s.Rows, Sum: s.CRC32C, Columns: columns}), nil
}
