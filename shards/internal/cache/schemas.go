package cache

import (
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/webdataset"
)

// partSchemas yields the name and the columns of each part. The chunks must have been counted.
func (s *scan) partSchemas(yield func(string, []format.Column) bool) {
	for i, r := range s.ranges {
		c := s.counts[i]
		for k, p := range s.parts[r.first:r.end] {
			var columns []format.Column
			switch {
			case c == nil:
				columns = p.Columns
			case c.PartColumns != nil:
				columns, _ = s.log.GetColumns(c.PartColumns[k]) // the log has this record, because it precedes c's
			case c.Rows[k] > 0:
				columns = c.types
			default:
				continue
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
		s.meta.Warnings = append(s.meta.Warnings, warning)
	}
	s.meta.Doubts = nil
	for _, doubt := range []*format.Doubt{webdataset.FindMixedSplits(s.path, keys), unrelated} {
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

// putPartColumns stores the schema of each part of a chunk in the scan log, and returns their keys. It returns nil if
// all parts have the same schema.
func (s *scan) putPartColumns(partSchemas [][]format.Column) ([]string, error) {
	if !slices.ContainsFunc(partSchemas, func(columns []format.Column) bool { return !decode.SameTypes(columns, partSchemas[0]) }) {
		return nil, nil
	}
	keys := make([]string, len(partSchemas))
	for k, columns := range partSchemas {
		key, err := s.log.PutColumns(columns)
		if err != nil {
			return nil, err
		}
		keys[k] = key
	}
	return keys, nil
}
