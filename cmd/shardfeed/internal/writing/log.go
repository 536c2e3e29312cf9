package writing

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"io"
	"os"
	"slices"
)

// A log has the blocks of an unfinished shard. Before each come its size in 8 bytes and its
// CRC-32 in 4. It isn't synced to disk: what a crash damages is computed again.
const logHeader = 12

// logRecord returns a block as it lies in a log, in the memory of buffer.
func logRecord(buffer []byte, b Block) ([]byte, error) {
	record, err := b.appendTo(append(buffer[:0], make([]byte, logHeader)...))
	binary.LittleEndian.PutUint64(record, uint64(len(record)-logHeader))
	binary.LittleEndian.PutUint32(record[8:], crc32.ChecksumIEEE(record[logHeader:]))
	return record, err
}

// replay calls f for the blocks of a log up to the first damaged one, and returns its offset.
func replay(name string, f func(Block) error) (end int64, err error) {
	file, err := os.Open(name)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return 0, err
	}
	var header [logHeader]byte
	var record []byte
	in, block := bufio.NewReaderSize(file, 64<<10), bufio.NewReader(nil)
	for ; end+logHeader < info.Size(); end += logHeader + int64(len(record)) {
		if _, err := io.ReadFull(in, header[:]); err != nil {
			return 0, err
		}
		size := binary.LittleEndian.Uint64(header[:])
		if size == 0 || size > uint64(info.Size()-end-logHeader) {
			break
		}
		record = slices.Grow(record[:0], int(size))[:size]
		if _, err := io.ReadFull(in, record); err != nil {
			return 0, err
		}
		if crc32.ChecksumIEEE(record) != binary.LittleEndian.Uint32(header[8:]) {
			break
		}
		block.Reset(bytes.NewReader(record))
		b, err := ReadBlock(block)
		if err == nil {
			err = f(b)
		}
		if err != nil {
			return 0, err
		}
	}
	return end, nil
}
