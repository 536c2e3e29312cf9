package mapped

import "github.com/shardfeed/shardfeed/shards/internal/ipcfile"

// ValueFile returns the file of a folder that a column refers to in a row. It returns "" if there
// is none, or if the shard can't be read.
func (t *Table) ValueFile(column, row int) (name string) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.closed {
		return ""
	}
	record := &t.records[t.recordOf(row)]
	if record.file.Load() != nil {
		return ""
	}
	_ = ipcfile.Guard(func() error { // the shard may be truncated
		values := &record.values[t.members[column][0]]
		if !values.InFolder() {
			return nil
		}
		begin, end, ok := values.Row(row - record.first)
		if ok && begin < end {
			name = record.file.Folder().Name(begin)
		}
		return nil
	})
	return name
}
