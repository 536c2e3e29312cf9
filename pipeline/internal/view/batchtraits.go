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
	switch {
	case t.isTransformed(): // its columns are the transform's
	case t.stream != nil:
		return t.stream.Traits()
	case t.Table != nil:
		return t.Table.Traits()
	}
	return rowtraits.Traits{}
}
