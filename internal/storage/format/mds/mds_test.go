package mds

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// readMDS writes an MDS dataset with the given index and shard, reads it, and returns any error. It fails the test if
// the error does not include the dataset's path.
func readMDS(t *testing.T, index, shard []byte) error {
	t.Helper()
	dir := t.TempDir()
	for name, text := range map[string][]byte{"index.json": index, "shard.00000.mds": shard} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o666); err != nil {
			t.Fatal(err)
		}
	}
	_, err := parttest.Read(Format, dir, format.Options{})
	if err != nil && !strings.Contains(err.Error(), filepath.ToSlash(dir)) {
		t.Errorf("the error doesn't name the file: %v", err)
	}
	return err
}

func loadUncompressedFixture(t testing.TB) (index, shard []byte) {
	for name, text := range map[string]*[]byte{"index.json": &index, "shard.00000.mds": &shard} {
		var err error
		if *text, err = os.ReadFile("../testdata/mds/plain/" + name); err != nil {
			t.Fatal(err)
		}
	}
	return index, shard
}

// TestCorruptMDSShardIsDetected checks that reading fails if a shard is truncated or has a flipped bit, which changes
// its hash.
func TestCorruptMDSShardIsDetected(t *testing.T) {
	index, shard := loadUncompressedFixture(t)
	if err := readMDS(t, index, shard); err != nil {
		t.Fatal(err)
	}
	for i := range 40 {
		at := len(shard) * i / 40
		flipped := bytes.Clone(shard)
		flipped[at] ^= 1 << (i % 8)
		if err := readMDS(t, index, flipped); err == nil {
			t.Errorf("no error for a flipped bit in byte %d", at)
		}
		if err := readMDS(t, index, shard[:at]); err == nil {
			t.Errorf("no error for a shard truncated to %d bytes", at)
		}
	}
}

func TestBrotliCompressedMDSIsRejected(t *testing.T) {
	index, _ := loadUncompressedFixture(t)
	index = bytes.Replace(index, []byte(`"zip_data": null`), []byte(`"zip_data": {"basename": "shard.00000.mds.br"}`), 1)
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "index.json"), index, 0o666); err != nil {
		t.Fatal(err)
	}
	if _, err := parttest.Open(Format, dir, format.Options{}); err == nil || !strings.Contains(err.Error(), "compression .br") {
		t.Errorf("shards that are compressed with brotli: %v", err)
	}
}

func FuzzMDS(f *testing.F) {
	index, shard := loadUncompressedFixture(f)
	f.Add(bytes.ReplaceAll(index, []byte("sha1"), []byte("none")), shard)
	f.Fuzz(func(t *testing.T, index, shard []byte) { readMDS(t, index, shard) })
}
