package tables_test

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

func encodeLittleEndian(values ...any) string {
	var b bytes.Buffer
	for _, v := range values {
		if err := binary.Write(&b, binary.LittleEndian, v); err != nil {
			panic(err)
		}
	}
	return b.String()
}

// checkFourTokens checks that path contains the uint16 tokens 1 to 4, in rows of two.
func checkFourTokens(t *testing.T, path string, opts storage.Options) {
	t.Helper()
	opts.Cache, opts.Tokens = t.TempDir(), 2
	opts.Warn = func(message string) { t.Errorf("unexpected warning: %s", message) }
	table := storagetest.MustOpen(t, path, opts)
	b, err := table.Read(t.Context(), storagetest.AllRowsStep(table))
	if err != nil {
		t.Fatal(err)
	}
	defer b.Release()
	if got := batch.View[uint16](b.Column("tokens")); !slices.Equal(got, []uint16{1, 2, 3, 4}) {
		t.Errorf("tokens = %v, want [1 2 3 4]", got)
	}
}

var fourTokens = encodeLittleEndian([]uint16{1, 2, 3, 4})

func TestTokenFileHeadersAreNotTokens(t *testing.T) {
	fairseq := "MMIDIDX\x00\x00" + encodeLittleEndian(uint64(1), uint8(8), uint64(2), []int32{3, 1}, []int64{0, 6})
	for name, files := range map[string]map[string]string{
		"NumPy":            {"train.bin": storagetest.EncodeNumPy("<u2", "(4,)", fourTokens)},
		"big-endian NumPy": {"web.bin": storagetest.EncodeNumPy(">u2", "(4,)", "\x00\x01\x00\x02\x00\x03\x00\x04")},
		"NumPy with rows":  {"train.bin": storagetest.EncodeNumPy("<u2", "(2, 2)", fourTokens)},
		"LitGPT":           {"web.bin": "LITPKDS" + encodeLittleEndian(uint64(1), uint8(8), uint64(4)) + fourTokens},
		"fairseq":          {"train.bin": fourTokens, "train.idx": fairseq},
	} {
		t.Run(name, func(t *testing.T) {
			checkFourTokens(t, storagetest.WriteFiles(t, t.TempDir(), files), storage.Options{})
		})
	}
}

func TestOldIndexOfTokenFileWithNumPyHeaderMustBeRebuilt(t *testing.T) {
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"train.bin": storagetest.EncodeNumPy("<u2", "(4,)", fourTokens)})
	opts := storage.Options{Cache: t.TempDir(), Tokens: 2}
	old := writeOldIndex(t, dir, opts)
	if _, _, err := storagetest.ReadAllWithWarnings(t, old, storage.Options{}); err == nil || !strings.Contains(err.Error(), "build the index again") {
		t.Errorf("got %v, want advice to build the index again", err)
	}
	checkFourTokens(t, storagetest.WriteIndex(t, dir, filepath.Join(t.TempDir(), "new.index"), opts), storage.Options{})
}

// Each case is refused even with SkipBad, and gives the right tokens once the advice of the error is followed.
func TestDoubtfulTokenFilesAreRefused(t *testing.T) {
	type files = map[string]string
	megatron, ends, saved := string(encodeDocumentIndex(1, 3)), encodeLittleEndian([]uint64{1, 4}), storagetest.EncodeNumPy("<u2", "(4,)", fourTokens)
	for name, c := range map[string]struct {
		files     files
		tokenType batch.Type
		want      string
		repaired  files // empty contents remove a file
		pattern   string
	}{
		"half a token":       {files: files{"a.bin": fourTokens[:7]}, want: "middle of a token", repaired: files{"a.bin": fourTokens}},
		"cut Megatron file":  {files: files{"a.bin": fourTokens[:4], "a.idx": megatron}, want: "only 4 of 8 bytes", repaired: files{"a.bin": fourTokens}},
		"cut Megatron index": {files: files{"a.bin": fourTokens, "a.idx": megatron[:len(megatron)-3]}, want: "a.idx is truncated", repaired: files{"a.idx": ""}},
		"cut datatrove file": {files: files{"a.ds": fourTokens[:6], "a.ds.index": ends}, want: "only 6 of 8 bytes", repaired: files{"a.ds": fourTokens}},
		"wrong type":         {files: files{"a.ds": fourTokens, "a.ds.index": ends}, tokenType: batch.Uint32, want: "correct Options.TokenType"},
		"cut NumPy file":     {files: files{"train.bin": saved[:len(saved)-4]}, want: "truncated", repaired: files{"train.bin": saved}},
		"two NumPy arrays":   {files: files{"a.npy": saved + saved}, want: "its header declares", repaired: files{"a.npy": saved}},
		"labels":             {files: files{"tokens.npy": saved, "labels.npy": saved}, want: "labels.npy: the file's name", pattern: "/tokens.npy"},
		"masks":              {files: files{"ids_0.bin": fourTokens, "loss_mask_0.bin": fourTokens}, want: "loss_mask_0.bin: the file's name", pattern: "/ids_*"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := storagetest.WriteFiles(t, t.TempDir(), c.files)
			opts := storage.Options{Tokens: 2, TokenType: batch.Uint16, SkipBad: 10, Context: t.Context(), Warn: func(string) {}}
			if c.tokenType != 0 {
				opts.TokenType = c.tokenType
			}
			for _, reader := range []string{"table", "stream"} {
				opts.Cache = t.TempDir()
				if _, err := storagetest.RowCounters[reader](dir, opts); err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("%s: got %v, want an error with %q", reader, err, c.want)
				}
			}
			storagetest.WriteFiles(t, dir, c.repaired)
			for name, content := range c.repaired {
				if content != "" {
					continue
				}
				if err := os.Remove(filepath.Join(dir, name)); err != nil {
					t.Fatal(err)
				}
			}
			checkFourTokens(t, dir+c.pattern, storage.Options{TokenType: batch.Uint16})
		})
	}
}

func TestNumPyArrayNamedBinIsNotCutIntoOtherRows(t *testing.T) {
	rows, floats := storagetest.EncodeNumPy("<u2", "(1, 4)", fourTokens), storagetest.EncodeNumPy("<f4", "(2,)", fourTokens)
	storagetest.CheckFolders(t, map[string]storagetest.FolderCase{
		"other length":   {Files: map[string]string{"train.bin": rows}, Opts: storage.Options{Tokens: 2}, Message: "set Options.Tokens to 4"},
		"its length":     {Files: map[string]string{"train.bin": rows}, Opts: storage.Options{Tokens: 4}, Rows: 1},
		"floats":         {Files: map[string]string{"train.bin": floats}, Message: "change the file extension to .npy"},
		"renamed floats": {Files: map[string]string{"train.npy": floats}, Rows: 2},
	})
}
