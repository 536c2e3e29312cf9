package mapped

import "github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"

// ValueFile returns the name of the media file that the given column and row refer to. It returns "" if the value is
// not a file in a folder, or if the shard cannot be read.
func (t *Table) ValueFile(column, row int) (name string) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.closed {
		return ""
	}
	record := &t.records[t.findRecord(row)]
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
