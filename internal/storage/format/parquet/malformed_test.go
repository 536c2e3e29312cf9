package parquet

import (
	"bytes"
	"encoding/binary"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	pq "github.com/parquet-go/parquet-go/format"

	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

// TestMalformedLevels checks that a Parquet page is rejected if its run-length encoded repetition and definition
// levels are truncated, or declare too few or too many values.
func TestMalformedLevels(t *testing.T) {
	type row struct {
		Tokens []int32 `parquet:",list"`
	}
	var file bytes.Buffer
	rows := slices.Repeat([]row{{[]int32{7, 8}}}, 20)
	if err := parquet.Write(&file, rows, parquet.DataPageVersion(1)); err != nil {
		t.Fatal(err)
	}
	footer, err := parquet.OpenFile(bytes.NewReader(file.Bytes()), int64(file.Len()))
	if err != nil {
		t.Fatal(err)
	}
	start := footer.Metadata().RowGroups[0].Columns[0].MetaData.DataPageOffset
	for want, runs := range map[string][]byte{
		"page has 3 repetition or definition levels, expected 40": {3 << 1, 0},
		"run length 1073741824 is out of range":                   append(binary.AppendUvarint(nil, 1<<31), 0),
		"run length 40 is out of range":                           {5<<1 | 1, 0xaa}, // five packed bytes, of which four are missing
		"invalid RLE run header":                                  {0x80},
	} {
		levels := append(binary.LittleEndian.AppendUint32(nil, uint32(len(runs))), runs...)
		header := pq.PageHeader{CompressedPageSize: int32(2 * len(levels)), UncompressedPageSize: int32(2 * len(levels))}
		header.DataPageHeader.Valid, header.DataPageHeader.V.NumValues = true, 40
		page, err := thrift.Marshal(new(thrift.CompactProtocol), &header)
		if err != nil {
			t.Fatal(err)
		}
		content := bytes.Clone(file.Bytes())
		copy(content[start:], slices.Concat(page, levels, levels)) // repetition levels, then definition levels
		err = parttest.ReadMalformed(t, Format, filepath.Join(t.TempDir(), "levels.parquet"), want, content)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("% x: %v, want %q", runs, err, want)
		}
	}
}

func TestReadMalformedFiles(t *testing.T) {
	parttest.CheckMalformed(t, Format, "../testdata/table.parquet", "../testdata/datasets.parquet", "../testdata/deltas.parquet")
}

func TestColumnProjectionOnCorruptFiles(t *testing.T) {
	parttest.CheckCorruptProjection(t, Format, "../testdata/table.parquet")
}
