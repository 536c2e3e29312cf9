package cache

import (
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/decode"
	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// schemas collects the schemas of all parts for comparison. The chunks must have been counted.
func (s *scan) schemas() *decode.Schemas {
	var schemas decode.Schemas
	for i, r := range s.ranges {
		c := s.counts[i]
		for k, p := range s.parts[r.first:r.end] {
			switch {
			case c == nil:
				schemas.Add(p.Name, p.Columns)
			case c.PartColumns != nil:
				columns, _ := s.log.GetColumns(c.PartColumns[k]) // a missing record affects only a warning
				schemas.Add(p.Name, columns)
			case c.Rows[k] > 0:
				schemas.Add(p.Name, c.types)
			}
		}
	}
	return &schemas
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
