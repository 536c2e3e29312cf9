package mds

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"testing"
)

// The expected hash is from release 0.11, built with Go 1.26. The sizes lie around the ends of chunks and deflate blocks.
func TestPNGBytesAreTheSameInEveryGoRelease(t *testing.T) {
	hash := sha256.New()
	for _, mode := range []string{"L", "RGB", "RGBA", "I;16"} {
		for _, size := range [][2]int{{1, 1}, {1, 16378}, {1, 16380}, {1, 16381}, {254, 257}, {255, 256}, {254, 514}, {300, 301}} {
			var data []byte
			for _, n := range []int{size[0], size[1], len(mode)} {
				data = binary.LittleEndian.AppendUint32(data, uint32(n))
			}
			data = append(data, mode...)
			for i := range size[0] * size[1] * pilModes[mode].RowBytes() {
				data = append(data, byte(i%251))
			}
			file, err := pilToPNG(data)
			if err != nil {
				t.Fatal(err)
			}
			hash.Write(file)
		}
	}
	const want = "0548f1472c9dc45fb2284bea7faaf1076bcf3a0003cff483820001f7c548c429"
	if got := fmt.Sprintf("%x", hash.Sum(nil)); got != want {
		t.Errorf("got the hash %s, want %s", got, want)
	}
}
