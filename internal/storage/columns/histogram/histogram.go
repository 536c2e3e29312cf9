// Package histogram reads and writes per-shard histograms of sequence lengths. The encoding is stored with datasets,
// so it must remain compatible.
//
// The encoding consists of the line "shardfeed lengths 1", one record per shard, and the little-endian CRC-32C of all
// preceding bytes. Numbers are unsigned LEB128 varints, and strings are prefixed with their size.
//
// A record contains the shard's row count, its CRC-32C as a string, and the number of columns. Two strings follow for
// each column: its name and its histogram. A histogram is a sequence of number pairs: the difference between a length
// and the previous length, and the number of rows with that length. An empty string stands for the histogram of the
// previous column.
package histogram

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"maps"
	"math"
	"slices"
)

// FileName is the name of the histogram file in a shard directory. The leading dot excludes it from dataset listings.
const FileName = ".lengths"

const magicPrefix, magic = "shardfeed lengths ", magicPrefix + "1\n"

// Errors returned by Parse.
var (
	ErrDamaged = errors.New("the stored sequence lengths are corrupt")
	ErrNewer   = errors.New("the sequence lengths were stored by a newer version of shardfeed")
)

// Counts is an encoded histogram of sequence lengths. It consists of pairs of varints: the difference from the
// previous length, and the number of rows with this length.
type Counts []byte

// Encode encodes a histogram, given as a map from sequence length to row count.
func Encode(rows map[int]int) (c Counts) {
	last := 0
	for _, length := range slices.Sorted(maps.Keys(rows)) {
		c = binary.AppendUvarint(binary.AppendUvarint(c, uint64(length-last)), uint64(rows[length]))
		last = length
	}
	return c
}

// AddTo adds the counts in c to rows, a map from length to row count, and returns the number of rows added. Lengths
// are clamped to maxLength.
func (c Counts) AddTo(rows map[int]int, maxLength int) (total int, err error) {
	for in, length := (reader{data: c}), 0; len(in.data) > 0; {
		length += in.readUvarint(math.MaxInt32 - length)
		n := in.readUvarint(math.MaxInt - total)
		if in.failed || n == 0 {
			return 0, ErrDamaged
		}
		rows[min(length, maxLength)] += n
		total += n
	}
	return total, nil
}

// Shard holds the sequence length histograms of one shard, by column name.
type Shard struct {
	Rows    int
	Sum     string // the shard's checksum as recorded in index.json, or ""
	Columns map[string]Counts
}

// Format encodes shards in the format that Parse reads. It returns nil if no shard has a histogram.
func Format(shards []Shard) []byte {
	if !slices.ContainsFunc(shards, func(s Shard) bool { return len(s.Columns) > 0 }) {
		return nil
	}
	out := []byte(magic)
	appendUvarint := func(n int) { out = binary.AppendUvarint(out, uint64(n)) }
	appendBytes := func(b []byte) { appendUvarint(len(b)); out = append(out, b...) }
	for _, s := range shards {
		appendUvarint(s.Rows)
		appendBytes([]byte(s.Sum))
		appendUvarint(len(s.Columns))
		var last Counts
		for _, name := range slices.Sorted(maps.Keys(s.Columns)) {
			// For example, labels usually has the same lengths as input_ids.
			appendBytes([]byte(name))
			if bytes.Equal(s.Columns[name], last) {
				appendBytes(nil)
			} else {
				last = s.Columns[name]
				appendBytes(last)
			}
		}
	}
	return binary.LittleEndian.AppendUint32(out, checksum(out))
}

func checksum(data []byte) uint32 { return crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) }

// Parse decodes the histograms in data. It returns nil if data does not describe exactly count shards. The result
// shares memory with data.
func Parse(data []byte, count int) (shards []Shard, err error) {
	end := len(data) - 4
	if end < len(magic) || !bytes.HasPrefix(data, []byte(magicPrefix)) || checksum(data[:end]) != binary.LittleEndian.Uint32(data[end:]) {
		return nil, ErrDamaged
	} else if !bytes.HasPrefix(data, []byte(magic)) {
		return nil, ErrNewer
	}
	in := reader{data: data[len(magic):end]}
	for len(in.data) > 0 && len(shards) <= count {
		s := Shard{Rows: in.readUvarint(math.MaxInt), Sum: string(in.readBytes()), Columns: map[string]Counts{}}
		var last Counts
		for range in.readUvarint(len(in.data)) {
			name := string(in.readBytes())
			if counts := in.readBytes(); len(counts) > 0 {
				last = counts
			}
			s.Columns[name] = last
		}
		shards = append(shards, s)
	}
	if in.failed {
		return nil, ErrDamaged
	} else if len(shards) != count {
		return nil, nil
	}
	return shards, nil
}

// reader decodes varints and length-prefixed strings. On invalid input, it sets failed and discards the remaining
// data.
type reader struct {
	data   []byte
	failed bool
}

func (r *reader) readUvarint(limit int) int {
	n, size := binary.Uvarint(r.data)
	if size <= 0 || n > uint64(limit) {
		*r = reader{failed: true}
		return 0
	}
	r.data = r.data[size:]
	return int(n)
}

func (r *reader) readBytes() (text []byte) {
	if n := r.readUvarint(math.MaxInt); n <= len(r.data) {
		text, r.data = r.data[:n], r.data[n:]
	} else {
		*r = reader{failed: true}
	}
	return text
}
