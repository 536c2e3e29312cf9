package kernels

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The PTX files must have been generated from the current source, for the compute capabilities that Open checks.
func TestPTXIsUpToDate(t *testing.T) {
	files, _ := filepath.Glob("src/*")
	hash := sha256.New()
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		hash.Write(source)
	}
	for capability, ptx := range map[int][]byte{Capability: float32PTX, BFloat16Capability: bfloat16PTX} {
		if head, _, _ := strings.Cut(string(ptx), "\n"); !strings.Contains(head, fmt.Sprintf("%x", hash.Sum(nil))) {
			t.Errorf("the PTX was made from another source: run make.sh\n%s", head)
		}
		if want := fmt.Sprintf(".target sm_%d\n", capability); !strings.Contains(string(ptx), want) {
			t.Errorf("the PTX lacks %q", want)
		}
	}
}
