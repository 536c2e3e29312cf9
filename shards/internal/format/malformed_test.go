package format

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/encoding/thrift"
	"github.com/parquet-go/parquet-go/format"

	"github.com/shardfeed/shardfeed/internal/mutate"
)

// readMalformed writes a file and reads it. An error must name the file, and sizes that the
// file claims must not be allocated.
func readMalformed(t *testing.T, name, what string, content []byte) error {
	t.Helper()
	if err := os.WriteFile(name, content, 0o666); err != nil {
		t.Fatal(err)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, parts, err := open(name, Options{})
	if err == nil {
		_, err = readAll(parts)
	}
	runtime.ReadMemStats(&after)
	if err != nil && !errors.Is(err, ErrUnknown) && !strings.Contains(err.Error(), name) {
		t.Errorf("%s, %s: the error doesn't name the file: %v", name, what, err)
	}
	if size := after.TotalAlloc - before.TotalAlloc; size > 1<<30 {
		t.Errorf("%s, %s: %d bytes were allocated", name, what, size)
	}
	return err
}

func TestMalformed(t *testing.T) {
	for _, original := range []string{
		"testdata/table.parquet", "testdata/datasets.parquet", "testdata/deltas.parquet", "testdata/views.arrow", "testdata/polars.arrow",
		"../../testdata/valid/maps.arrow", "../../testdata/valid/deep.arrow", "../../testdata/valid/dictionaries.arrow",
		"../../testdata/huggingface/nulls/data-00000-of-00002.arrow", // a stream
	} {
		whole, err := os.ReadFile(original)
		if err != nil {
			t.Fatal(err)
		}
		name := filepath.Join(t.TempDir(), filepath.Base(original))
		if err := readMalformed(t, name, "intact", whole); err != nil {
			t.Fatal(err)
		}
		refused := 0
		for what, content := range mutate.Copies(whole, 1, 150) {
			if readMalformed(t, name, what, content) != nil {
				refused++
			}
		}
		if refused < 30 {
			t.Errorf("%s: only %d damaged copies were refused", original, refused)
		}
	}
}

// The levels of a Parquet page are runs, which may claim too few values or billions.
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
		"a page has 3 levels, expected 40": {3 << 1, 0},
		"a run of 1073741824 numbers":      append(binary.AppendUvarint(nil, 1<<31), 0),
		"a run of 40 numbers":              {5<<1 | 1, 0xaa}, // five packed bytes, of which four are missing
		"the length of a run":              {0x80},
	} {
		levels := append(binary.LittleEndian.AppendUint32(nil, uint32(len(runs))), runs...)
		header := format.PageHeader{CompressedPageSize: int32(2 * len(levels)), UncompressedPageSize: int32(2 * len(levels))}
		header.DataPageHeader.Valid, header.DataPageHeader.V.NumValues = true, 40
		page, err := thrift.Marshal(new(thrift.CompactProtocol), &header)
		if err != nil {
			t.Fatal(err)
		}
		content := bytes.Clone(file.Bytes())
		copy(content[start:], slices.Concat(page, levels, levels)) // of repetition and of definition
		err = readMalformed(t, filepath.Join(t.TempDir(), "levels.parquet"), want, content)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("% x: %v, want %q", runs, err, want)
		}
	}
}
