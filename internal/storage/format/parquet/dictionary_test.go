package parquet

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/apache/arrow/go/v15/arrow"
	arrays "github.com/apache/arrow/go/v15/arrow/array"
	"github.com/parquet-go/parquet-go"
)

// Blocks stay small where a column switches from its dictionary to plain pages, whichever side has the long values.
func TestBlockIsBoundedWhereDictionaryEnds(t *testing.T) {
	type row struct {
		Text string `parquet:",dict"`
	}
	padding := strings.Repeat("p", 2000)
	for _, test := range []struct {
		repeated, suffix  string
		repeats, distinct int
	}{
		{padding, "", 40_000, 5000},
		{"p", padding, 20_000, 15_000},
	} {
		rows := make([]row, test.repeats+test.distinct)
		for i := range rows {
			rows[i].Text = test.repeated
			if i >= test.repeats {
				rows[i].Text = fmt.Sprint(i) + test.suffix
			}
		}
		var content bytes.Buffer
		if err := parquet.Write(&content, rows, parquet.DictionaryMaxBytes(4000), parquet.PageBufferSize(4000), parquet.Compression(&parquet.Snappy)); err != nil {
			t.Fatal(err)
		}
		in := bytes.NewReader(content.Bytes())
		f, err := openFile(in, in.Size())
		if err != nil {
			t.Fatal(err)
		}
		for _, keepsDictionary := range []bool{true, false} {
			blocks, release := f.read(in, 0, nil, func(int) bool { return keepsDictionary }, 1)
			next, isPlain := 0, false
			for block, err := range blocks {
				if err != nil {
					t.Fatal(err)
				}
				if isPlain = block[0].DataType().ID() != arrow.DICTIONARY; isPlain {
					if size := len(block[0].(*arrays.String).ValueBytes()); size > maxExpansion {
						t.Errorf("the block at row %d has %d bytes", next, size)
					}
				}
				for i := range block[0].Len() {
					if got := block[0].ValueStr(i); got != rows[next].Text {
						t.Fatalf("row %d is %.20q, want %.20q", next, got, rows[next].Text)
					}
					next++
				}
			}
			release()
			if next != len(rows) || !isPlain {
				t.Errorf("read %d of %d rows; last block is plain: %v", next, len(rows), isPlain)
			}
		}
	}
}
