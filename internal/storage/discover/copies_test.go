package discover

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestChecksForCopiesReadFewPairs(t *testing.T) {
	dir := t.TempDir()
	for i := range 50 { // each pair has the same size, but other contents
		for name, text := range map[string]string{"%d.csv": "x\n1\n", "%d (1).csv": "x\n2\n"} {
			if err := os.WriteFile(filepath.Join(dir, fmt.Sprintf(name, 100+i)), []byte(text), 0o666); err != nil {
				t.Fatal(err)
			}
		}
	}
	s, _, err := runSearch(t.Context(), dir, Options{Unread: func(string) {}}, false)
	if err != nil {
		t.Fatal(err)
	}
	if s.comparedPairs != 8 {
		t.Errorf("compared %d pairs, want 8", s.comparedPairs)
	}
}
