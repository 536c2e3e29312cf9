package bench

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

// A store keeps one file in memory, and serves it as many shards. The column id numbers the rows
// of a shard. A value of the column data has three parts:
//
//   - A stamp with the number of the shard, which the store fills in as it serves the file.
//   - Random bytes.
//   - The CRC-32 of the random bytes, started with the row's id.
//
// So any process can check a row by its sample number alone. soak.py does the same in Python.
const (
	stampSize = 8
	unstamped = 0x5AFEC0DE // the shard number in the file in memory
)

// stamp returns a shard's number, followed by the CRC-32 of that number. Replacing one such stamp
// with another keeps the CRC-32 of any text around it, so Parquet's page checksums stay valid.
func stamp(shard int) []byte {
	number := binary.LittleEndian.AppendUint32(nil, uint32(shard))
	return binary.LittleEndian.AppendUint32(number, crc32.ChecksumIEEE(number))
}

// rowData returns a value of the column data. size is at least 12.
func rowData(random *rand.ChaCha8, id, size int) []byte {
	body := make([]byte, size-stampSize-crc32.Size)
	random.Read(body)
	sum := crc32.Update(uint32(id), crc32.IEEETable, body)
	return binary.LittleEndian.AppendUint32(append(stamp(unstamped), body...), sum)
}

// isRowData reports whether data is the value of a row in a shard.
func isRowData(data []byte, shard, id int) bool {
	end := len(data) - crc32.Size
	if end < stampSize || !bytes.HasPrefix(data, stamp(shard)) {
		return false
	}
	return crc32.Update(uint32(id), crc32.IEEETable, data[stampSize:end]) == binary.LittleEndian.Uint32(data[end:])
}

// checkRows fails unless a batch has the right rows of shards with this many rows.
func checkRows(b *batch.Batch, rows int) error {
	ids := batch.View[int64](b.Column("id"))
	hasData := slices.ContainsFunc(b.Layout.Fields(), func(f batch.Field) bool { return f.Name == "data" })
	for i, sample := range b.Samples {
		if int(ids[i]) != sample%rows {
			return fmt.Errorf("the benchmark read the wrong row for sample %d: its id column is %d, expected %d", sample, ids[i], sample%rows)
		}
		if hasData && !isRowData(b.Column("data").Row(i).Data, sample/rows, sample%rows) {
			return fmt.Errorf("sample %d does not contain the expected data", sample)
		}
	}
	return nil
}

// findStamps returns the offsets of the stamps in a file.
func findStamps(file []byte) (offsets []int64) {
	blank := stamp(unstamped)
	for at := 0; ; at += stampSize {
		next := bytes.Index(file[at:], blank)
		if next < 0 {
			return offsets
		}
		at += next
		offsets = append(offsets, int64(at))
	}
}

// stampedFile is an io.ReaderAt of one shard.
type stampedFile struct {
	file    []byte
	offsets []int64 // from findStamps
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
