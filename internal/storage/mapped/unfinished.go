package mapped

import (
	"bytes"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
)

// Unfinished describes the rows of the shard that a Writer hasn't completed yet.
type Unfinished struct {
	// File is the path of the file that contains the completed record batches, or "" if there are none. The Writer
	// keeps appending to it, so Size and CRC describe only the prefix written so far.
	File     string
	FileRows int
	Size     int64
	CRC      uint32
	// Pending is an encoded Arrow file that contains the rows of the incomplete record batch.
	Pending     []byte `json:"-"`
	PendingRows int
}

// ForEachShard calls use with the path and row count of each completed shard. It stops at the first error.
func (w *Writer) ForEachShard(use func(file string, rows int) error) error {
	for _, shard := range w.index.Shards {
		if err := use(slashpath.Join(w.temp.Name, shard.Name), shard.Rows); err != nil {
			return err
		}
	}
	return nil
}

// Unfinished returns a snapshot of the current shard, from which another Writer can resume. It does not sync anything
// to disk or affect record batch boundaries.
func (w *Writer) Unfinished() (u Unfinished, err error) {
	if w.err != nil {
		return u, w.err
	}
	if w.file != nil {
		u.File = w.currentShardPath()
		u.FileRows = w.shardSize.rows - w.recordSize.rows
		if u.Size, u.CRC, w.err = w.file.Flush(); w.err != nil {
			return u, w.err
		}
	}
	u.PendingRows = w.recordSize.rows
	if u.PendingRows == 0 {
		return u, nil
	}
	w.padNullMasks()
	var file bytes.Buffer
	err = ipcfile.Encode(&file, w.currentShardPath(), w.index.Schema, w.fileOptions(), []ipcfile.Record{{Columns: w.pending, Null: w.pendingNulls}})
	u.Pending = file.Bytes()
	return u, err
}
