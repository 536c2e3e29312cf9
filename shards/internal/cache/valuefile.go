package cache

import "github.com/shardfeed/shardfeed/shards/internal/mapped"

// ValueFile implements shards.Table.ValueFile.
func ValueFile(r mapped.Reader, column, row int) string {
	d := datasetOf(r)
	if d == nil || d.folder == nil {
		return ""
	}
	lazy, ok := r.(*Lazy)
	if !ok {
		return r.(complete).ValueFile(column, row)
	}
	i := lazy.pieces.parts.At(row)
	release, err := lazy.pieces.hold(lazy.pieces.ctx, []int{i})
	if err != nil {
		return ""
	}
	defer release()
	part := &lazy.pieces.parts.All[i]
	return part.Table.ValueFile(column, row-part.First)
}
