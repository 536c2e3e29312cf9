package arrow

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

func TestWriteTextMatchesEncodingJSON(t *testing.T) {
	pieces := []string{"a", "plain words ", "\"", "\\", "\n", "\t", "\r", "é", "漢", "<&", "\x7f", "!#[]", "\x00", "\b", "\x1f", "\u2028", "\u2029", "\xff"}
	random := rand.New(rand.NewPCG(1, 2))
	for range 5_000 {
		text, kinds := "", 1+random.IntN(len(pieces))
		for range random.IntN(20) {
			text += pieces[random.IntN(kinds)]
		}
		checkWriteText(t, text)
	}
}

func FuzzWriteText(f *testing.F) {
	f.Add("a \"quoted\" line\nand a \\ in 漢字\x01")
	f.Fuzz(checkWriteText)
}

// checkWriteText checks that writeText produces the same JSON string as the general-purpose writeValue.
func checkWriteText(t *testing.T, text string) {
	var got, want bytes.Buffer
	if writeText(&got, text) != nil || writeValue(&want, text) != nil || got.String() != want.String() {
		t.Fatalf("%q gives %s, want %s", text, &got, &want)
	}
}
