package conformance_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format/mds"
	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

func TestMDSConformance(t *testing.T) {
	formattest.Run(t, mds.Format, formattest.RecordedCases(t, "mds/*")...)
}

// mdsFiles returns alternating file names and contents for an MDS dataset whose only column, "x", has the given
// encoding and values.
func mdsFiles(encoding string, values ...string) []string {
	offsets, rows := []uint32{uint32(len(values)), uint32(4*len(values) + 8)}, []byte{}
	for _, v := range values {
		rows = append(rows, parttest.LittleEndian(uint32(len(v)))+v...)
		offsets = append(offsets, offsets[1]+uint32(len(rows)))
	}
	index := `{"shards":[{"column_encodings":[%q],"column_names":["x"],"column_sizes":[null],"samples":%d,"raw_data":{"basename":"0.mds","bytes":%d}}]}`
	return []string{"index.json", fmt.Sprintf(index, encoding, len(values), offsets[len(offsets)-1]), "0.mds", parttest.LittleEndian(offsets...) + string(rows)}
}

func TestMDSColumnEncodings(t *testing.T) {
	formattest.Check(t, map[string]formattest.Case{
		"rows like gzip": {Files: mdsFiles("str", make([]string, 35615)...), Want: "x=" + strings.Repeat("|", 35614)},
		"pickles":        {Files: mdsFiles("pkl", "N."), Want: "x=N.", WantMessage: "returned as raw bytes"},
		"jpeg_array":     {Files: mdsFiles("jpeg_array", parttest.LittleEndian[uint32](2, 1, 1)+"AB"), Want: `x=["QQ==","Qg=="]`},
		"list[png]":      {Files: mdsFiles("list[png]", parttest.LittleEndian[uint32](0, 1, 1)+"A"), Want: `x=["QQ=="]`},
		"short decimals": {Files: mdsFiles("str_decimal", "1.10", "2E+3"), Want: "x=1.1|2000"},
		"long decimals":  {Files: mdsFiles("str_decimal", "9007199254740993"), Want: "x=9007199254740992", WantMessage: "rounded"},
		"huge integers":  {Files: mdsFiles("str_int", "9223372036854775808"), Want: "x=null", WantMessage: "as a 64-bit integer"},
	})
}

// FuzzImageLists checks that reading an arbitrary MDS shard with a list[pil] column does not panic.
func FuzzImageLists(f *testing.F) {
	files := mdsFiles("list[pil]", parttest.LittleEndian[uint32](0, 1, 14, 1, 1, 1)+"1\x80")
	f.Add(files[3])
	f.Fuzz(func(t *testing.T, shard string) {
		got, said := formattest.Case{Files: append(files[:3:3], shard)}.Read(t)
		if got == "" && shard == files[3] {
			t.Errorf("the seed isn't read: %s", said)
		}
	})
}
