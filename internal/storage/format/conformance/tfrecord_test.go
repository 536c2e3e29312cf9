package conformance_test

import (
	"compress/zlib"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/bits"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/tfrecord"
	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

func TestTFRecordConformance(t *testing.T) {
	formattest.Run(t, tfrecord.Format, formattest.RecordedCases(t, "tfrecord*")...)
}

func FuzzTFRecord(f *testing.F) {
	formattest.Fuzz(f, tfrecord.Format, formattest.RecordedCases(f, "tfrecord*")...)
}

// encodeTFRecord returns a TFRecord that contains one tf.Example with a single bytes feature.
func encodeTFRecord(name, content string) string {
	field := func(number byte, body string) string {
		return string(binary.AppendUvarint([]byte{number<<3 | 2}, uint64(len(body)))) + body
	}
	summed := func(s string) string {
		crc := crc32.Checksum([]byte(s), crc32.MakeTable(crc32.Castagnoli))
		return s + parttest.LittleEndian(bits.RotateLeft32(crc, -15)+0xa282ead8) // TFRecord's masked checksum
	}
	example := field(1, field(1, field(1, name)+field(2, field(1, field(1, content)))))
	return summed(parttest.LittleEndian(uint64(len(example)))) + summed(example)
}

func TestTFRecordEdgeCases(t *testing.T) {
	var keys strings.Builder
	for i := range format.MaxAbsent + 2 {
		keys.WriteString(encodeTFRecord(fmt.Sprint("user", i), ""))
	}
	cases := map[string]formattest.Case{
		"zlib":              {Files: []string{"a.tfrecord", parttest.Compress(zlib.NewWriter, encodeTFRecord("x", "a"))}, Want: "x=a"},
		"ever new features": {Files: []string{"a.tfrecord", keys.String()}, WantMessage: "too many distinct feature names"},
	}
	for _, size := range []uint16{35615, 0xfeff} { // lengths that look like the gzip magic number and a UTF-16 BOM
		text := strings.Repeat("a", int(size)-23)
		record := encodeTFRecord("x", text)
		if record[:2] != parttest.LittleEndian(size) {
			t.Fatalf("the record begins with %x", record[:2])
		}
		cases[fmt.Sprint(size, " bytes")] = formattest.Case{Files: []string{"a.tfrecord", record}, Want: "x=" + text}
	}
	formattest.Check(t, cases)
}
