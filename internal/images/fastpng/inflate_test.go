package fastpng

import (
	"bytes"
	"compress/zlib"
	"math/rand/v2"
	"slices"
	"testing"
)

// Inflate reuses its readers, so the result must not depend on the streams before, even if those were damaged.
func TestInflateAcceptsExactlyOneValidStream(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for round := range 40 {
		want := make([]byte, 1+random.IntN(1<<(1+round%17)))
		for i := range want {
			want[i] = byte(random.IntN(1 + round))
		}
		var compressed bytes.Buffer
		w, _ := zlib.NewWriterLevel(&compressed, round%10)
		w.Write(want)
		w.Close()
		src, got := compressed.Bytes(), make([]byte, len(want))
		wrongSum := slices.Clone(src)
		wrongSum[len(src)-1]++
		for name, damaged := range map[string][]byte{
			"a wrong header": src[1:], "a missing byte": src[:len(src)-1], "a missing half": src[:len(src)/2],
			"an extra byte": append(slices.Clone(src), 0), "a wrong checksum": wrongSum,
		} {
			if Inflate(got, damaged) {
				t.Errorf("round %d: accepted a stream with %s", round, name)
			}
			if !Inflate(got, src) || !bytes.Equal(got, want) {
				t.Fatalf("round %d: wrong result after a stream with %s", round, name)
			}
		}
	}
}
