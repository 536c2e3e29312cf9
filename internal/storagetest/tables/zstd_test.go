package tables_test

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// Zstandard files that contain skippable frames are read correctly. The pzstd tool writes a skippable frame before
// each data frame, to record the data frame's size.
func TestZstdSkippableFrames(t *testing.T) {
	for i, name := range []string{"jsonl/lines.jsonl", "csv/a.csv", "webdataset/train-0.tar", "x.npy", "datasets.parquet", "tokens/gpt2.bin"} {
		plain := filepath.Join("../../storage/format/testdata", name)
		content, err := os.ReadFile(plain)
		if err != nil {
			t.Fatal(err)
		}
		var file []byte
		for piece := range slices.Chunk(content, len(content)/2+1) {
			frame := storagetest.ZstdCompress(t, piece)
			for _, word := range []int{0x184d2a50 + 3*i, 4, len(frame)} {
				file = binary.LittleEndian.AppendUint32(file, uint32(word))
			}
			file = append(file, frame...)
		}
		packed := filepath.Base(name) + ".zst"
		dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{packed: string(file)})
		opts := storage.Options{Nulls: true, Whole: true, Tokens: 4}
		if name != "tokens/gpt2.bin" {
			opts.Tokens = 0
		}
		storagetest.CheckSameContent(t, plain, opts, opts, dir, storagetest.NewRecordingServer(t, dir).BaseURL+packed)
	}
	// This token file happens to start with the magic number of a skippable frame, but is not compressed.
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"train.bin": "\x50\x2a\x4d\x18\x02\x00\x00\x00\x01\x00\x02\x00\x03\x00\x04\x00"})
	storagetest.CheckWarning(t, dir, storage.Options{Tokens: 4}, 2, "")
}

func TestZstdWindowSizeLimit(t *testing.T) {
	long.Test(t)
	const text = "{\"a\":1}\n"
	frame := func(windowLog byte) string { // a frame with one uncompressed block
		return "\x28\xb5\x2f\xfd\x00" + string([]byte{(windowLog - 10) << 3, byte(len(text))<<3 | 1, 0, 0}) + text
	}
	storagetest.CheckWarning(t, storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.jsonl.zst": frame(27)}), storage.Options{}, 1, "")
	_, _, err := storagetest.ReadAllWithWarnings(t, storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.jsonl.zst": frame(31)}), storage.Options{})
	if err == nil || !strings.Contains(err.Error(), "a.jsonl.zst: cannot decompress the file because its zstd window is larger than 1 GiB") {
		t.Error(err)
	}
}
