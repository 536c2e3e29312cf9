package view

import (
	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/once"
)

// packer builds batches whose rows contain several documents. It adds the columns of such batches to its schema
// (pack_columns.go), and then fills them for each step (pack_batch.go).
type packer struct {
	*schema
	alloc  batch.Allocator
	warned *once.Keys // shared with the tables, so that a warning is issued only once for all sources

	keptColumnState // the columns of Packing.Keep
}
