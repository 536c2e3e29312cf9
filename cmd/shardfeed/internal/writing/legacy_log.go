package writing

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/shardfeed/shardfeed/internal/files/atomicdir"
)

// A recoveryLog is an append-only file of the batches in an unfinished shard, used to resume a write. Each record
// starts with an 8-byte length and a 4-byte CRC-32. The log is not synced to disk, because batches lost in a crash
// can be recomputed.
type recoveryLog struct {
	file   *os.File // nil before the first append
	record []byte   // reusable buffer for encoding a record
}

const logHeaderSize = 12

// append writes b to the end of the log. The first call opens the named file, creating it if necessary.
func (l *recoveryLog) append(name string, b rowBatch) (err error) {
	if l.file == nil {
		if err := atomicdir.MkdirAll(filepath.Dir(name)); err != nil {
			return err
		}
		l.file, err = os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o666)
		if err != nil {
			return err
		}
	}
	l.record, err = b.appendTo(append(l.record[:0], make([]byte, logHeaderSize)...))
	if err != nil {
		return err
	}
	binary.LittleEndian.PutUint64(l.record, uint64(len(l.record)-logHeaderSize))
	binary.LittleEndian.PutUint32(l.record[8:], crc32.ChecksumIEEE(l.record[logHeaderSize:]))
	_, err = l.file.Write(l.record)
	return err
}

func (l *recoveryLog) close() error {
	if l.file == nil {
		return nil
	}
	return l.file.Close()
}

// replayLog calls f for each batch in the named log file, stopping at the first corrupt or truncated record. It
// returns the offset just past the last valid record.
func replayLog(name string, f func(rowBatch) error) (end int64, err error) {
	file, err := os.Open(name)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return 0, err
	}
	var header [logHeaderSize]byte
	var record []byte
	in, content := bufio.NewReaderSize(file, 64<<10), bufio.NewReader(nil)
	for ; end+logHeaderSize < info.Size(); end += logHeaderSize + int64(len(record)) {
		if _, err := io.ReadFull(in, header[:]); err != nil {
			return 0, err
		}
		size := binary.LittleEndian.Uint64(header[:])
		if size == 0 || size > uint64(info.Size()-end-logHeaderSize) {
			break
		}
		record = slices.Grow(record[:0], int(size))[:size]
		if _, err := io.ReadFull(in, record); err != nil {
			return 0, err
		}
		if crc32.ChecksumIEEE(record) != binary.LittleEndian.Uint32(header[8:]) {
			break
		}
		content.Reset(bytes.NewReader(record))
		b, err := readRowBatch(content)
		if err == nil {
			err = f(b)
		}
		if err != nil {
			return 0, err
		}
	}
	return end, nil
}
