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

// sourceFormats returns the file format of each source of the outermost mixture or concatenation.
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

// batchTraits returns the traits that apply to the table's rows in a batch.
func (t *sourceTable) batchTraits() rowtraits.Traits {
	if t.isTransformed() { // the columns come from the transform, not from the files
		return rowtraits.Traits{}
	}
	return t.fileTraits()
}

// fileTraits returns the traits of the table's files, if it has any.
func (t *sourceTable) fileTraits() rowtraits.Traits {
	switch {
	case t.stream != nil:
		return t.stream.Traits()
	case t.Table != nil:
		return t.Table.Traits()
	}
	return rowtraits.Traits{}
}
