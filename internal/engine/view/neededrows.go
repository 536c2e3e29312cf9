package view

// VisitNeededRows calls visit for each row that the samples require from files, so that the row's shard can be
// prefetched. table is an index into Set.Tables.
//
// A packed row is built from a window of consecutive documents, and which of them it uses may be unknown until they are
// downloaded. For packed rows, VisitNeededRows therefore visits one row from each shard of the window.
func (r *Reader) VisitNeededRows(samples []int, visit func(table, row int)) {
	r.set.visitNeededRows(samples, func(table, row int) {
		// Custom data has no files, and therefore no index in Set.Tables.
		if i := r.tables[table].fileTableIndex; i >= 0 {
			visit(i, row)
		}
	})
}

// visitNeededRows calls visit for each row that should be prefetched for the given samples, including rows of custom
// datasets. table is an index into schema.tables.
func (s *Set) visitNeededRows(samples []int, visit func(table, row int)) {
	for _, sample := range samples {
		if sample < 0 { // the sample is unknown
			continue
		}
		// node is either a leaf with a table, or a set whose plan groups the rows of node.child into packed rows or
		// buckets.
		node, index := s.resolveSample(sample)
		inStorageOrder := node.scatteredBy == ""
		switch {
		case node.hasStreams: // streams do their own prefetching
		case node.table != nil:
			visit(node.table.index, index)
		case inStorageOrder: // a packed row of consecutive documents
			oneRowPerShard := node.plan.WindowShards(index)
			node.child.visitNeededRows(oneRowPerShard, visit)
		default: // a packed row or bucket of scattered documents: visit each, or none if they are still unknown
			for _, piece := range node.plan.CachedGroup(index) {
				node.child.visitNeededRows([]int{piece.Document}, visit)
			}
		}
	}
}
