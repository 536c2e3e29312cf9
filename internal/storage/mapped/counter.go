package mapped

import "github.com/shardfeed/shardfeed/internal/files/atomicdir"

// NewCountingWriter returns a Writer that stores nothing, but whose Rows method returns the row counts that its
// shards would have. Do not call Close or Abort on it.
func NewCountingWriter(cfg WriterConfig) *Writer {
	return &Writer{Config: cfg, temp: new(atomicdir.Dir)}
}

func (w *Writer) isCountOnly() bool { return w.dir == "" }

// Rows returns the number of rows in each shard so far.
func (w *Writer) Rows() (rows []int) {
	for _, s := range w.index.Shards {
		rows = append(rows, s.Rows)
	}
	if w.shardSize.rows > 0 || rows == nil {
		rows = append(rows, w.shardSize.rows)
	}
	return rows
}

// Close closes the file and returns its size and checksum. It does nothing for a Writer created by NewCountingWriter.
func (f *shardFile) Close() (bytes int64, crc uint32, err error) {
	if f.Writer == nil {
		return 0, 0, nil
	}
	return f.Writer.Close()
}
