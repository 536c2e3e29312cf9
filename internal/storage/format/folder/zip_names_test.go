package folder

import (
	"archive/zip"
	"encoding/binary"
	"hash/crc32"
	"strings"
	"testing"
	"unicode/utf8"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// newUnicodePathField returns the extra field that gives name as the Unicode form of rawName.
func newUnicodePathField(rawName, name string) []byte {
	field := binary.LittleEndian.AppendUint16([]byte("up"), uint16(5+len(name)))
	field = binary.LittleEndian.AppendUint32(append(field, 1), crc32.ChecksumIEEE([]byte(rawName)))
	return append(field, name...)
}

func TestDecodeZipName(t *testing.T) {
	const timestampField = "UT\x01\x00\x00"
	for _, c := range []struct {
		header zip.FileHeader
		want   string
	}{
		{zip.FileHeader{Name: "\x95\\A/0.jpg", Extra: append([]byte(timestampField), newUnicodePathField("\x95\\A/0.jpg", "表A/0.jpg")...)}, "表A/0.jpg"},
		{zip.FileHeader{Name: "è/0.jpg", Extra: newUnicodePathField("è/0.jpg", "猫/0.jpg")}, "猫/0.jpg"},
		{zip.FileHeader{Name: "è/0.jpg", Extra: newUnicodePathField("è/0.jpg", "猫/0.jpg"), Flags: utf8Flag}, "è/0.jpg"},
		{zip.FileHeader{Name: "new.jpg", Extra: newUnicodePathField("old.jpg", "öld.jpg")}, "new.jpg"},
		{zip.FileHeader{Name: "a.jpg", Extra: newUnicodePathField("a.jpg", "b.jpg")[:12]}, "a.jpg"},
		{zip.FileHeader{Name: "a.jpg", Extra: newUnicodePathField("a.jpg", "")}, "a.jpg"},
		{zip.FileHeader{Name: "caf\x82/0.jpg"}, "café/0.jpg"},
		{zip.FileHeader{Name: "è/\x82.jpg"}, "è/é.jpg"},
		{zip.FileHeader{Name: "\x95\\A/0.jpg"}, `ò\A/0.jpg`},
		{zip.FileHeader{Name: `cat\0.jpg`}, "cat/0.jpg"},
	} {
		if got, _ := decodeZipName(&c.header, false); got != c.want {
			t.Errorf("%q with the extra field %q: got %q, want %q", c.header.Name, c.header.Extra, got, c.want)
		}
	}
}

func FuzzUnicodePath(f *testing.F) {
	f.Add(newUnicodePathField("caf\x82", "café"), "caf\x82")
	f.Add([]byte("up\xff\xff\x01"), "a")
	f.Fuzz(func(t *testing.T, extra []byte, rawName string) {
		if name, ok := findUnicodePath(extra, rawName); ok && !strings.Contains(string(extra), string(newUnicodePathField(rawName, name))) {
			t.Errorf("found the name %q, which is in no valid field", name)
		}
		if name, _ := decodeZipName(&zip.FileHeader{Name: rawName, Extra: extra}, false); !utf8.ValidString(name) {
			t.Errorf("the decoded name %q is not UTF-8", name)
		}
	})
}
