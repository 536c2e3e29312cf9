// Package histogram stores how many rows of each shard have each length. Its bytes are a stored format.
//
// They are the line "shardfeed lengths 1", a record for each shard, and the little-endian CRC-32C of all
// that. Numbers are unsigned LEB128 varints, and a string is its size and its bytes.
//
// A record has the shard's rows, its crc32c as a string, and the number of columns. Each column then has
// two strings: its name, and pairs of numbers. A pair is a length minus the one before, and the rows of
// that length. An empty string repeats the pairs of the column before.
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

// FileName is the name of the file beside shards. Listings leave out names with a dot in front.
const FileName = ".lengths"

const family, magic = "shardfeed lengths ", family + "1\n"

// Errors of Parse.
var (
	ErrDamaged = errors.New("the stored sequence lengths are corrupt")
	ErrNewer   = errors.New("the sequence lengths were stored by a newer version of shardfeed")
)

// Counts is an encoded histogram: pairs of varints, which are the increase of the length and
// its number of rows.
type Counts []byte

// Encode encodes the number of rows by length.
func Encode(rows map[int]int) (c Counts) {
	last := 0
	for _, length := range slices.Sorted(maps.Keys(rows)) {
		c = binary.AppendUvarint(binary.AppendUvarint(c, uint64(length-last)), uint64(rows[length]))
		last = length
	}
	return c
}

// AddTo adds the rows to a histogram, and returns their number. Lengths above most count as most.
func (c Counts) AddTo(rows map[int]int, most int) (total int, err error) {
	for in, length := (reader{data: c}), 0; len(in.data) > 0; {
		length += in.number(math.MaxInt32 - length)
		n := in.number(math.MaxInt - total)
		if in.bad || n == 0 {
			return 0, ErrDamaged
		}
		rows[min(length, most)] += n
		total += n
	}
	return total, nil
}

// Shard has the histograms of one shard.
type Shard struct {
	Rows    int
	Sum     string // as in index.json, or ""
	Columns map[string]Counts
}

// Format returns the bytes that Parse reads, or nil if no shard has a histogram.
func Format(shards []Shard) []byte {
	if !slices.ContainsFunc(shards, func(s Shard) bool { return len(s.Columns) > 0 }) {
		return nil
	}
	out := []byte(magic)
	number := func(n int) { out = binary.AppendUvarint(out, uint64(n)) }
	text := func(b []byte) { number(len(b)); out = append(out, b...) }
	for _, s := range shards {
		number(s.Rows)
		text([]byte(s.Sum))
		number(len(s.Columns))
		var last Counts
		for _, name := range slices.Sorted(maps.Keys(s.Columns)) {
			if text([]byte(name)); bytes.Equal(s.Columns[name], last) { // such as labels after input_ids
				text(nil)
			} else {
				last = s.Columns[name]
				text(last)
			}
		}
	}
	return binary.LittleEndian.AppendUint32(out, checksum(out))
}

func checksum(data []byte) uint32 { return crc32.Checksum(data, crc32.MakeTable(crc32.Castagnoli)) }

// Parse returns the histograms of a number of shards, which refer to data. If it has another number,
// they are nil.
func Parse(data []byte, count int) (shards []Shard, err error) {
	end := len(data) - 4
	if end < len(magic) || !bytes.HasPrefix(data, []byte(family)) || checksum(data[:end]) != binary.LittleEndian.Uint32(data[end:]) {
		return nil, ErrDamaged
	} else if !bytes.HasPrefix(data, []byte(magic)) {
		return nil, ErrNewer
	}
	in := reader{data: data[len(magic):end]}
	for len(in.data) > 0 && len(shards) <= count {
		s := Shard{Rows: in.number(math.MaxInt), Sum: string(in.text()), Columns: map[string]Counts{}}
		var last Counts
		for range in.number(len(in.data)) {
			name := string(in.text())
			if counts := in.text(); len(counts) > 0 {
				last = counts
			}
			s.Columns[name] = last
		}
		shards = append(shards, s)
	}
	if in.bad {
		return nil, ErrDamaged
	} else if len(shards) != count {
		return nil, nil
	}
	return shards, nil
}

// reader reads varints. After a bad one, it has no more data.
type reader struct {
	data []byte
	bad  bool
}

func (r *reader) number(most int) int {
	n, size := binary.Uvarint(r.data)
	if size <= 0 || n > uint64(most) {
		*r = reader{bad: true}
		return 0
	}
	r.data = r.data[size:]
	return int(n)
}

func (r *reader) text() (text []byte) {
	if n := r.number(math.MaxInt); n <= len(r.data) {
		text, r.data = r.data[:n], r.data[n:]
	} else {
		*r = reader{bad: true}
	}
	return text
}
