package mapped

import (
	"bytes"
	"path/filepath"

	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
)

// Unfinished describes the rows of the shard that a Writer hasn't completed yet.
type Unfinished struct {
	// File has the record batches that are complete. It is "" if there are none. The Writer goes on
	// appending to it, so Size and CRC describe its start.
	File     string
	FileRows int
	Size     int64
	CRC      uint32
	// Pending is an Arrow file with the other rows, which wait for their record batch to fill.
	Pending     []byte `json:"-"`
	PendingRows int
}

// Finished calls use with the file and the number of rows of each full shard.
func (w *Writer) Finished(use func(file string, rows int) error) error {
	for _, shard := range w.index.Shards {
		if err := use(filepath.Join(w.temp.Name, shard.Name), shard.Rows); err != nil {
			return err
		}
	}
	return nil
}

// Unfinished returns the rows of the current shard, so that another Writer can take them over. It syncs
// nothing, and doesn't change the boundaries of record batches.
func (w *Writer) Unfinished() (u Unfinished, err error) {
	if w.err != nil {
		return u, w.err
	}
	if w.file != nil {
		u.File = w.openShard()
		u.FileRows = w.shard.rows - w.record.rows
		if u.Size, u.CRC, w.err = w.file.Flush(); w.err != nil {
			return u, w.err
		}
	}
	if u.PendingRows = w.record.rows; u.PendingRows == 0 {
		return u, nil
	}
	w.completeNulls()
	var file bytes.Buffer
	err = ipcfile.Encode(&file, w.openShard(), w.index.Schema, w.fileOptions(), []ipcfile.Record{{Columns: w.pending, Null: w.null}})
	u.Pending = file.Bytes()
	return u, err
}
