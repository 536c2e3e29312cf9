package main

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"slices"

	"github.com/shardfeed/shardfeed/batch"
)

// A store keeps one template file in memory, and serves it as many shards. The "id" column holds the row's index
// within its shard. Each value in the "data" column consists of:
//
//   - A stamp containing the shard number, which the store fills in as it serves the file.
//   - Random bytes.
//   - The CRC-32 of the random bytes, seeded with the row's id.
//
// Any process can therefore verify a row from its sample index alone. soak.py does the same in Python.
const (
	stampSize        = 8
	placeholderShard = 0x5AFEC0DE // shard number in the template file's stamps
)

// makeStamp returns the 8-byte marker that identifies a shard: its number, followed by the CRC-32 of that number.
// Replacing one stamp with another does not change the CRC-32 of the enclosing data, so Parquet page checksums stay
// valid.
func makeStamp(shard int) []byte {
	number := binary.LittleEndian.AppendUint32(nil, uint32(shard))
	return binary.LittleEndian.AppendUint32(number, crc32.ChecksumIEEE(number))
}

// makeRowData generates size bytes for the "data" column of row id: a placeholder for the shard number, random bytes,
// and a checksum. size must be at least 12.
func makeRowData(random *rand.ChaCha8, id, size int) []byte {
	body := make([]byte, size-stampSize-crc32.Size)
	random.Read(body)
	sum := crc32.Update(uint32(id), crc32.IEEETable, body)
	return binary.LittleEndian.AppendUint32(append(makeStamp(placeholderShard), body...), sum)
}

// isValidRowData reports whether data contains the expected shard number and checksum for row id of the given shard.
func isValidRowData(data []byte, shard, id int) bool {
	end := len(data) - crc32.Size
	if end < stampSize || !bytes.HasPrefix(data, makeStamp(shard)) {
		return false
	}
	return crc32.Update(uint32(id), crc32.IEEETable, data[stampSize:end]) == binary.LittleEndian.Uint32(data[end:])
}

// checkRows returns an error if the contents of any row in b do not match its sample index.
func checkRows(b *batch.Batch, rowsPerShard int) error {
	ids := batch.View[int64](b.Column("id"))
	hasData := slices.ContainsFunc(b.Layout.Fields(), func(f batch.Field) bool { return f.Name == "data" })
	for i, sample := range b.Samples {
		if int(ids[i]) != sample%rowsPerShard {
			return fmt.Errorf("the benchmark read the wrong row for sample %d: its id column is %d, expected %d", sample, ids[i], sample%rowsPerShard)
		}
		if hasData && !isValidRowData(b.Column("data").Row(i).Data, sample/rowsPerShard, sample%rowsPerShard) {
			return fmt.Errorf("sample %d does not contain the expected data", sample)
		}
	}
	return nil
}

// findStamps returns the byte offsets of all shard number placeholders in file.
func findStamps(file []byte) (offsets []int64) {
	placeholder := makeStamp(placeholderShard)
	for at := 0; ; at += stampSize {
		next := bytes.Index(file[at:], placeholder)
		if next < 0 {
			return offsets
		}
		at += next
		offsets = append(offsets, int64(at))
	}
}

// A stampedFile is an io.ReaderAt that presents a template file as one specific shard, by replacing each placeholder
// with stamp, the encoded shard number.
type stampedFile struct {
	file    []byte
	offsets []int64 // sorted positions of the placeholders in file
	stamp   []byte
}

// ReadAt implements io.ReaderAt.
func (f stampedFile) ReadAt(p []byte, start int64) (int, error) {
	n := copy(p, f.file[min(start, int64(len(f.file))):])
	first, _ := slices.BinarySearch(f.offsets, start-stampSize+1)
	for _, offset := range f.offsets[first:] {
		at := offset - start // negative if p starts inside the stamp
		if at >= int64(n) {
			break
		}
		copy(p[max(at, 0):n], f.stamp[max(-at, 0):])
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}
