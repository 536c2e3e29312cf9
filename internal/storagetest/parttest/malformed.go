package parttest

import (
	"bytes"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
	"github.com/shardfeed/shardfeed/internal/testsupport/mutate"
)

// ReadMalformed writes content to the named file, reads it in format f, and returns the read error. It fails the test
// if the error omits the file name, or if reading allocates more than 1 GiB. label describes the corruption in
// failure messages.
func ReadMalformed(t *testing.T, f *format.Format, name, label string, content []byte) error {
	t.Helper()
	Write(t, "", name, string(content))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := Read(f, name, format.Options{})
	runtime.ReadMemStats(&after)
	if err != nil && !strings.Contains(err.Error(), filepath.ToSlash(name)) {
		t.Errorf("%s, %s: the error does not include the file name: %v", name, label, err)
	}
	if size := after.TotalAlloc - before.TotalAlloc; size > 1<<30 {
		t.Errorf("%s, %s: %d bytes were allocated", name, label, size)
	}
	return err
}

// numCopies returns how many corrupted copies of each file are read.
func numCopies(t *testing.T) int {
	if long.ShortOnWindows() {
		return 30
	}
	return long.PickNightly(t, 150, 30)
}

// CheckMalformed calls ReadMalformed on corrupted copies of each original file, and checks that at least a fifth are
// rejected.
func CheckMalformed(t *testing.T, f *format.Format, originals ...string) {
	t.Helper()
	copies := numCopies(t)
	for _, original := range originals {
		whole := []byte(Content(t, original))
		name := slashpath.Join(t.TempDir(), filepath.Base(original))
		if err := ReadMalformed(t, f, name, "intact", whole); err != nil {
			t.Fatal(err)
		}
		rejected := 0
		for what, content := range mutate.Copies(whole, 1, copies) {
			if ReadMalformed(t, f, name, what, content) != nil {
				rejected++
			}
		}
		if rejected < copies/5 {
			t.Errorf("%s: only %d corrupt copies were rejected", original, rejected)
		}
	}
}

// CheckCorruptProjection reads a single column from corrupted copies of each original file. This needs a separate
// test because selecting columns rewrites the Arrow metadata, which may itself be corrupt.
func CheckCorruptProjection(t *testing.T, f *format.Format, originals ...string) {
	t.Helper()
	copies := numCopies(t)
	random := rand.New(rand.NewPCG(1, 2))
	rejected := 0
	for _, original := range originals {
		intact, err := Open(f, original, format.Options{})
		if err != nil {
			t.Fatal(err)
		}
		good, columns := []byte(Content(t, original)), intact[0].Columns
		name := slashpath.Join(t.TempDir(), filepath.Base(original))
		for i := range copies {
			Write(t, "", name, string(Flip(good, -1-random.IntN(len(good)))))
			if _, err := Read(f, name, format.Options{Wanted: format.Wanted{columns[i%len(columns)].Name}}); err != nil {
				rejected++
			}
		}
	}
	if rejected < copies/30 {
		t.Errorf("only %d corrupt files were rejected", rejected)
	}
}

// Flip returns a copy of b with the byte at len(b)+offset inverted. offset must be negative.
func Flip(b []byte, offset int) []byte {
	b = bytes.Clone(b)
	b[len(b)+offset] ^= 0xff
	return b
}
