package view

import rowtraits "github.com/shardfeed/shardfeed/internal/rows/traits"

// BatchTraits returns the Traits of batches that have rows of any of the tables.
func (r *Reader) BatchTraits() (all rowtraits.Traits) {
	for i, t := range r.tables {
		if i == 0 {
			all = t.batchTraits()
		} else {
			all = all.Merge(t.batchTraits())
		}
	}
	return all
}

func (t *table) batchTraits() rowtraits.Traits {
	if t.isTransformed() { // its columns are the transform's
		return rowtraits.Traits{}
	}
	return t.fileTraits()
}

// fileTraits returns the traits of the table's files, if it has any.
func (t *table) fileTraits() rowtraits.Traits {
	switch {
	case t.stream != nil:
		return t.stream.Traits()
	case t.Table != nil:
		return t.Table.Traits()
	}
	return rowtraits.Traits{}
}
