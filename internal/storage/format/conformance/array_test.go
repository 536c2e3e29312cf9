package conformance_test

import (
	"compress/gzip"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/array"
	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestArrayConformance(t *testing.T) {
	formattest.Run(t, array.NPY, formattest.RecordedCases(t, "*npy")...)
	formattest.Run(t, array.NPZ, formattest.RecordedCases(t, "*.npz")...)
	formattest.Run(t, array.IDX, formattest.RecordedCases(t, "*idx")...)
	formattest.Run(t, array.Tokens, formattest.RecordedCases(t, "tokens/*")...)
	formattest.Run(t, array.RawTokens, formattest.Case{
		Files:   []string{"0.ds", parttest.LittleEndian[uint16](1, 2, 3, 4), "1.ds", parttest.LittleEndian[uint16](5, 6)},
		Options: format.Options{Tokens: 2, TokenType: batch.Uint16},
		Want:    "tokens=1 2|3 4|5 6",
	})
}

// structuredDtypeCase is an NPY file whose dtype has nested fields and padding.
var structuredDtypeCase = formattest.Case{
	Files: []string{"a.npy", parttest.NPY("[('a', '>U1', (2,)), ('', '|V1'), ('b', [('c', '<c8')])]", "(1,)", strings.Repeat("\x00", 17))},
	Want:  `a=["",""] b.c=0 0`,
}

func TestNPYStructuredDtype(t *testing.T) {
	formattest.Check(t, map[string]formattest.Case{"structured": structuredDtypeCase})
}

func TestNPYFilesArePairedByNumber(t *testing.T) {
	one, two := parttest.NPY("'|u1'", "(1,)", "\x01"), parttest.NPY("'|u1'", "(2,)", "\x02\x03")
	formattest.Check(t, map[string]formattest.Case{
		"alike":          {Files: []string{"x_0.npy", one, "x_1.npy", two, "y_0.npy", one, "y_1.npy", two}, Want: "x=1|2|3 y=1|2|3"},
		"one is plain":   {Files: []string{"x_0.npy", one, "x_1.npy", one, "y.npy", two}, WantMessage: "numbered differently and share no columns"},
		"unlike numbers": {Files: []string{"x_0.npy", one, "y_00.npy", one}, WantMessage: "numbered differently and share no columns"},
	})
}

func FuzzNPY(f *testing.F) {
	formattest.Fuzz(f, array.NPY, append(formattest.RecordedCases(f, "x.npy"), structuredDtypeCase)...)
}
func FuzzNPZ(f *testing.F) { formattest.Fuzz(f, array.NPZ, formattest.RecordedCases(f, "*.npz")...) }
func FuzzIDX(f *testing.F) { formattest.Fuzz(f, array.IDX, formattest.RecordedCases(f, "*idx")...) }
func FuzzTokens(f *testing.F) {
	formattest.Fuzz(f, array.Tokens, formattest.RecordedCases(f, "tokens/*")...)
}

func TestReadTokenFiles(t *testing.T) {
	train := func(tokens ...uint16) []string { return []string{"train.bin", parttest.LittleEndian(tokens...)} }
	llmc := []string{"a.bin", parttest.LittleEndian[uint32](20240520, 1, 5) + strings.Repeat("\x00", 1012) + parttest.LittleEndian[uint16](1, 9, 2, 9, 3)}
	pairs, documents := format.Options{Tokens: 2, TokenType: batch.Uint16}, format.Options{Documents: true, EndOfText: 9}
	formattest.Check(t, map[string]formattest.Case{
		"like gzip":               {Files: train(35615, 1, 2, 3, 4, 5, 6, 7), Options: format.Options{Tokens: 4}, Want: "tokens=35615 1 2 3|4 5 6 7"},
		"more like gzip":          {Files: train(35615, 8, 0, 0, 0, 65535), Options: pairs, Want: "tokens=35615 8|0 0|0 65535"},
		"like zstd":               {Files: train(46376, 64815), Options: pairs, Want: "tokens=46376 64815"},
		"like zlib":               {Files: train(40056, 3), Options: pairs, Want: "tokens=40056 3"},
		"gzip without its ending": {Files: []string{"a.bin", parttest.Compress(gzip.NewWriter, parttest.LittleEndian[uint16](1, 2))}, Options: pairs, Want: "tokens=1 2"},
		"a rest":                  {Files: train(1, 2, 3), Options: pairs, Want: "tokens=1 2", WantMessage: "dropping 1 of 3 tokens"},
		"half a token":            {Files: []string{"a.bin", "\x01\x00\x02\x00\x03"}, Options: pairs, WantMessage: "middle of a token"},
		"datatrove":               {Files: []string{"0.ds", parttest.LittleEndian[uint16](1, 2), "0.ds.index", parttest.LittleEndian[uint64](2)}, Options: pairs, Want: "tokens=1 2"},
		"npy without a header":    {Files: []string{"0.npy", parttest.LittleEndian[uint16](1, 2)}, Options: pairs, Want: "tokens=1 2"},
		"flat npy":                {Files: []string{"a.npy", parttest.NPY("'>u2'", "(3,)", "\x00\x01\x00\x09\xff\xff")}, Options: documents, Want: "tokens=1 9|65535"},
		"npy with rows":           {Files: []string{"a.npy", parttest.NPY("'|u1'", "(1, 1)", "\x01")}, Options: pairs, Want: "a=1", WantMessage: "ignoring Options."},
		"a table":                 {Files: []string{"a.csv", "n\n1\n"}, Options: pairs, Want: "n=1", WantMessage: "ignoring Options.TokenType, Options.Tokens:"},
		"another type":            {Files: llmc, Options: format.Options{Tokens: 5, TokenType: batch.Uint32}, Want: "tokens=1 9 2 9 3", WantMessage: "Options.TokenType has no effect"},
		"llm.c":                   {Files: llmc, Options: documents, Want: "tokens=1|9 2|9 3", WantMessage: "Options.Marker"},
		"marker first":            {Files: train(9, 7, 9, 8), Options: documents, Want: "tokens=9 7|9 8", WantMessage: "Options.Marker"},
		"marker last":             {Files: llmc, Options: format.Options{Documents: true, EndOfText: 9, Marker: "last"}, Want: "tokens=1 9|2 9|3"},
		"a marker too large":      {Files: llmc, Options: format.Options{Documents: true, EndOfText: 1<<16 + 9}, WantMessage: "cannot represent end-of-text token 65545"},
	})
}

// TestTokensInEitherByteOrder checks that little-endian and big-endian NPY files yield the same tokens. If a file
// with non-native byte order were read in place, token 9 would become 2304.
func TestTokensInEitherByteOrder(t *testing.T) {
	for descr, data := range map[string]string{"'<u2'": "\x09\x00\x01\x00", "'>u2'": "\x00\x09\x00\x01"} {
		dir := t.TempDir()
		parttest.Write(t, dir, "0.npy", parttest.NPY(descr, "(2,)", data))
		table, err := storage.Open(dir, storage.Options{Tokens: 2, Cache: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		defer table.Close()
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{0}})
		if err != nil {
			t.Fatal(err)
		}
		if got := batch.View[uint16](b.Column("tokens")); !slices.Equal(got, []uint16{9, 1}) {
			t.Errorf("%s: the tokens are %v, want [9 1]", descr, got)
		}
		b.Release()
	}
}
