package source

import (
	"bytes"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

// On a slow disk, readAheadReader must read ahead, and return the same data as a bytes.Reader for a random sequence
// of reads and seeks.
func TestReadAheadMatchesBytesReader(t *testing.T) {
	content := make([]byte, 12<<20)
	rand.NewChaCha8([32]byte{}).Read(content)
	name := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(name, content, 0o666); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		f, err := firstFile(List(t.Context(), name))
		if err != nil {
			t.Fatal(err)
		}
		file, err := Open(t.Context(), f)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		r := newSpanReader(file, Span{7, f.Size - 9}).(*readAheadReader)
		twin := bytes.NewReader(content[7 : f.Size-9])
		random := rand.New(rand.NewPCG(1, 2))
		ahead := 0
		for step := 1; twin.Len() > 0; step++ {
			for !r.file.limiter.Slow() {
				r.file.limiter.Do(t.Context(), "", 0, func() error { <-time.After(time.Second); return nil })
			}
			ahead = max(ahead, len(r.unread))
			n := random.Int64N(200_000)
			if step%50 == 0 {
				r.Seek(n, io.SeekCurrent)
				twin.Seek(n, io.SeekCurrent)
			}
			got, err := io.ReadAll(io.LimitReader(r, n))
			want, _ := io.ReadAll(io.LimitReader(twin, n))
			if err != nil || !bytes.Equal(got, want) {
				t.Fatalf("read %d failed or differs from bytes.Reader (error: %v)", step, err)
			}
		}
		if ahead <= readAheadRequestSize {
			t.Errorf("it has read only %d bytes ahead", ahead)
		}
	})
}
