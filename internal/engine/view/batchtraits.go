package view

import rowtraits "github.com/shardfeed/shardfeed/internal/rows/traits"

// BatchTraits merges the traits of all tables. Traits are metadata from the files, such as the format and the
// units of time columns.
func (r *Reader) BatchTraits() (all rowtraits.Traits) {
	for i, t := range r.tables {
		if i == 0 {
			all = t.batchTraits()
		} else {
			all = all.Merge(t.batchTraits())
		}
	}
	all.SourceFormats = r.sourceFormats()
	return all
}

// sourceFormats returns the file format of each source in a mixed or concatenated dataset. It returns nil for other
// datasets and for packed ones.
func (r *Reader) sourceFormats() []rowtraits.Format {
	joins := r.rows.findNodes(isJoin)
	if len(joins) == 0 || r.rows.Packed() { // a packed row may have documents from several sources
		return nil
	}
	formats := make([]rowtraits.Format, len(joins[0].children))
	for i, source := range joins[0].children {
		for k, t := range source.tables() {
			format := t.batchTraits().CombinedFormat()
			if k > 0 {
				format = format.Merge(formats[i])
			}
			formats[i] = format
		}
	}
	return formats
}

// batchTraits returns the metadata, such as the file format and time units, that applies to the table's batches. The
// result is empty if a transform produces the rows.
func (t *sourceTable) batchTraits() rowtraits.Traits {
	if t.isTransformed() { // the columns come from the transform, not from the files
		return rowtraits.Traits{}
	}
	return t.fileTraits()
}

// fileTraits returns metadata about the table's files, such as their format and time units, or the zero value if none
// is available.
func (t *sourceTable) fileTraits() rowtraits.Traits {
	switch {
	case t.stream != nil:
		return t.stream.Traits()
	case t.Table != nil:
		return t.Table.Traits()
	}
	return rowtraits.Traits{}
}
