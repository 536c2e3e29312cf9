package cache

import (
	"fmt"
	"reflect"
	"slices"

	"github.com/shardfeed/shardfeed/internal/storage/cache/decode"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/webdataset"
	"github.com/shardfeed/shardfeed/internal/storage/note"
)

// partSchemas yields the name and the columns of each part. The chunks must have been counted.
func (s *scan) partSchemas(yield func(string, []format.Column) bool) {
	for i, r := range s.ranges {
		c := s.counts[i]
		var partTypes []format.Column
		if c != nil && c.PartSchemas != nil {
			partTypes, _ = s.log.GetColumns(c.PartTypes) // the log has this record, because it precedes c's
		}
		for k, p := range s.parts[r.first:r.end] {
			var columns []format.Column
			switch {
			case c == nil:
				columns = p.Columns
			case c.Rows[k] == 0:
				continue
			case partTypes != nil:
				columns = make([]format.Column, len(c.PartSchemas[k]))
				for n, at := range c.PartSchemas[k] {
					columns[n] = partTypes[at]
				}
			default:
				columns = c.types
			}
			if !yield(p.Name, columns) {
				return
			}
		}
	}
}

// compareFiles records in s.meta whether the files belong to different splits or tables. The chunks must have been
// counted.
func (s *scan) compareFiles() {
	var keys []string
	for _, c := range s.counts {
		if c != nil {
			keys = append(keys, c.SplitKeys...)
		}
	}
	var schemas decode.Schemas
	for name, columns := range s.partSchemas {
		schemas.Add(name, columns)
	}
	unrelated, warning := schemas.Compare()
	if warning != "" {
		s.meta.Warnings = append(s.meta.Warnings, note.Note{Text: warning})
	}
	s.meta.Doubts = nil
	for _, doubt := range []*note.Doubt{webdataset.FindMixedSplits(s.path, keys), unrelated} {
		if doubt != nil {
			s.meta.Doubts = append(s.meta.Doubts, *doubt)
		}
	}
}

// checkDoubts returns the error for the first doubt from compareFiles that the user has not settled. The doubts are
// stored with the cache entry, which serves every way of choosing the same files.
func (d *dataset) checkDoubts() error {
	for _, doubt := range d.meta.Doubts {
		if err := d.opts.Format.Choice.Check(doubt); err != nil {
			return fmt.Errorf("shards: %w", err)
		}
	}
	return nil
}

// putPartSchemas records the schema of each part of a chunk in c and the scan log, unless all parts have the same one.
// Each distinct column is stored once, because the schema of a small file can be larger than its rows.
func (s *scan) putPartSchemas(c *chunkCount, partSchemas [][]format.Column) (err error) {
	if !slices.ContainsFunc(partSchemas, func(columns []format.Column) bool { return !decode.SameTypes(columns, partSchemas[0]) }) {
		return nil
	}
	var distinct []format.Stored
	indexesByName := map[string][]int{}
	c.PartSchemas = make([][]int, len(partSchemas))
	for k, columns := range partSchemas {
		for _, column := range format.ToStored(columns) {
			column.Keys = nil // the order of JSON keys matters only for the chunk as a whole
			known := indexesByName[column.Name]
			n := slices.IndexFunc(known, func(at int) bool { return reflect.DeepEqual(&distinct[at], &column) })
			if n < 0 {
				n, known = len(known), append(known, len(distinct))
				distinct, indexesByName[column.Name] = append(distinct, column), known
			}
			c.PartSchemas[k] = append(c.PartSchemas[k], known[n])
		}
	}
	c.PartTypes, err = s.log.PutColumns(format.FromStored(distinct))
	return err
}
