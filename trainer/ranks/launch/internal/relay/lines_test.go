package relay

import (
	"bytes"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// prefixLines prepends prefix to each line of text, and adds a final newline if it is missing.
func prefixLines(prefix, text string) (all string) {
	for line := range strings.Lines(text) {
		all += prefix + strings.TrimSuffix(line, "\n") + "\n"
	}
	return all
}

// FuzzLines checks that lineBuffer emits only complete lines, and that its output doesn't depend on how the input is
// split into chunks.
func FuzzLines(f *testing.F) {
	f.Add("[0] ", "one\ntwo\n", uint8(1))
	f.Add("[12] ", "\n\nx", uint8(2))
	f.Add("", "\x00\xff\r\n\nno end", uint8(3))
	f.Add("[0] ", "", uint8(1))
	f.Fuzz(func(t *testing.T, prefix, text string, size uint8) {
		l := lineBuffer{prefix: prefix}
		got, rest := "", []byte(text)
		for len(rest) > 0 {
			n := min(len(rest), 1+int(size))
			piece := bytes.Clone(rest[:n]) // lineBuffer must not retain this slice
			passed := string(l.add(piece))
			clear(piece)
			if passed != "" && !strings.HasSuffix(passed, "\n") {
				t.Fatalf("add returned the incomplete line %q", passed)
			}
			got, rest = got+passed, rest[n:]
			if done := text[:len(text)-len(rest)]; got != prefixLines(prefix, done[:strings.LastIndexByte(done, '\n')+1]) {
				t.Fatalf("after input %q: got %q, want all complete lines with their prefixes", done, got)
			}
		}
		if got += string(l.flush()); got != prefixLines(prefix, text) {
			t.Fatalf("%q: %q, want %q", text, got, prefixLines(prefix, text))
		}
		if again := l.flush(); len(again) > 0 {
			t.Fatalf("second flush = %q, want no output", again)
		}
	})
}

// A line longer than maxLine is split to bound memory use, and no bytes are lost.
func TestLongLineIsSplit(t *testing.T) {
	l := lineBuffer{prefix: "[1] "}
	piece, got, most := bytes.Repeat([]byte("x"), 1000), 0, 0
	for range 5 * maxLine / len(piece) {
		whole := l.add(piece)
		got += bytes.Count(whole, []byte("x"))
		most = max(most, len(l.buf))
		if len(whole) > 0 && (len(whole) < maxLine || !bytes.HasPrefix(whole, []byte("[1] x")) || !bytes.HasSuffix(whole, []byte("x\n"))) {
			t.Fatalf("add returned %d bytes, want a prefixed, complete line of at least maxLine bytes", len(whole))
		}
	}
	if got += bytes.Count(l.flush(), []byte("x")); got != 5*maxLine/len(piece)*len(piece) || most > maxLine+len(piece)+1 {
		t.Errorf("emitted %d bytes and buffered up to %d, want all input emitted and about maxLine buffered", got, most)
	}
}
