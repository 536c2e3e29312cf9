package json

import (
	"bytes"
	stdjson "encoding/json"
	"math/rand/v2"
	"testing"
)

// checkString checks that readStringFast agrees with readStringSlow and with encoding/json. body is the input that
// follows the opening quote.
func checkString(t *testing.T, body string) {
	text := []byte(`"` + body)
	fast, slow := scanner{text: text}, scanner{text: text}
	got, ok := fast.readStringFast()
	want, err := slow.readStringSlow()
	if ok != (err == nil) || ok && (!bytes.Equal(got, want) || fast.pos != slow.pos) {
		t.Fatalf("%q: got %q, %v up to %d; want %q, %v up to %d", text, got, ok, fast.pos, want, err, slow.pos)
	}
	if !ok {
		return
	}
	var standard string
	if err := stdjson.Unmarshal(text[:fast.pos], &standard); err != nil || standard != string(got) {
		t.Fatalf("%q: got %q; encoding/json gives %q, %v", text, got, standard, err)
	}
}

func TestStringParsingMatchesEncodingJSON(t *testing.T) {
	pieces := []string{
		"a", "word ", "several words", "!#[]\x7f", "é", "語", "¢\xdc\xa0", `\n`, `\"`, `\\`, `\/`, `\u00E4`, `\ufffd`, `\u0000`, `\ud83d\ude00`,
		`"`, `\`, "\n", "\x1f", "\xc3", "\xa9", `\x`, `\u12`, `\u12G4`, `\u12@4`, `\ud83d`, `\ude00`,
	}
	random := rand.New(rand.NewPCG(1, 2))
	for i := range 20_000 {
		body := ""
		for range random.IntN(9) {
			body += pieces[random.IntN(15+i%2*(len(pieces)-15))] // even iterations use only the 15 valid pieces
		}
		checkString(t, body)
		checkString(t, body+`", "next": 1}`)
	}
}

func FuzzString(f *testing.F) {
	f.Add(`more than 8 bytes é\n\u00e4\ud83d\ude00"`)
	f.Fuzz(checkString)
}
