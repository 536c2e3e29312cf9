package view

// ValueFile is shards.Table.ValueFile for a row of a batch.
func (r *Reader) ValueFile(column string, sample int) string {
	if sample < 0 || sample >= r.rows.n {
		return ""
	}
	leaf, row := r.rows.find(sample)
	if leaf.table == nil || leaf.table.own != nil || leaf.streams {
		return ""
	}
	return leaf.table.ValueFile(column, row)
}
