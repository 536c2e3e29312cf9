package tables_test

import (
	"encoding/binary"
	"io"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

// encodeUTF16 returns text as UTF-16 with a byte order mark.
func encodeUTF16(text string, order binary.ByteOrder) string {
	encoded, _ := binary.Append(nil, order, utf16.Encode([]rune("\ufeff"+text)))
	return string(encoded)
}

// firstStreamError returns the first error from opening path as a stream and reading all of its files.
func firstStreamError(t *testing.T, path string, opts storage.Options) error {
	stream, err := storage.OpenStream(path, storagetest.QuietOptions(t, opts))
	if err != nil {
		return err
	}
	defer stream.Close()
	var names []string
	for _, file := range stream.Files() {
		names = append(names, file.Name)
	}
	scanner := stream.Scan(t.Context(), names, 0, storage.WindowLimit{})
	defer scanner.Close()
	for {
		window, err := scanner.Next()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		window.Close()
	}
}

func TestEncodingsAndLineEndsGiveTheSameRows(t *testing.T) {
	const table = "a=[1 2 3] b=string|é|犬|x"
	for _, c := range []struct{ ext, text, want string }{
		{".csv", "a,b\n1,é\n2,犬\n3,x\n", table},
		{".jsonl", `{"a":1,"b":"é"}` + "\n" + `{"a":2,"b":"犬"}` + "\n" + `{"a":3,"b":"x"}` + "\n", table},
		{".json", `[{"a":1,"b":"é"},` + "\n" + `{"a":2,"b":"犬"},{"a":3,"b":"x"}]`, table},
		{".txt", "é\n犬\nx\n", "text=string|é|犬|x"},
	} {
		for _, lineEnd := range []string{"\n", "\r\n", "\r"} {
			text := strings.ReplaceAll(c.text, "\n", lineEnd)
			for _, content := range []string{text, "\ufeff" + text, encodeUTF16(text, binary.LittleEndian), encodeUTF16(text, binary.BigEndian)} {
				checkFirstRows(t, storagetest.WriteTextFiles(t, c.ext, content), storage.Options{}, c.want, "")
			}
		}
	}
}

// Excel saves "Unicode text" as a .txt file with tabs, whose format is detected from its first 4 KiB.
func TestLongUTF16TableIsDetected(t *testing.T) {
	text := "id\tcity\tland\r\n" + strings.Join(numberedRows(500, "#\tSaint-Étienne\tFrance\r\n"), "")
	checkFirstRows(t, storagetest.WriteTextFiles(t, ".txt", encodeUTF16(text, binary.LittleEndian)), storage.Options{Columns: []string{"id"}}, "id=[0 1 2]", "")
}

func TestInvalidUTF8IsAnErrorAfterAByteOrderMark(t *testing.T) {
	for ext, text := range map[string]string{".csv": "a,b\n1,caf\xe9\n", ".jsonl": "{\"b\":\"caf\xe9\"}\n", ".txt": "caf\xe9 noir\n"} {
		checkFirstRows(t, storagetest.WriteTextFiles(t, ext, "\ufeff"+text), storage.Options{}, "", "not valid UTF-8")
	}
}

func TestCaptionInACodePageFailsOnlyIfCaptionsAreRead(t *testing.T) {
	files := map[string]string{"a.jpg": storagetest.FakeJPEG("a"), "a.txt": "a door", "b.jpg": storagetest.FakeJPEG("b"), "b.txt": "\x8c\xa2"}
	dir := storagetest.WriteFiles(t, t.TempDir(), files)
	const want = "b.txt: the caption is not valid UTF-8"
	for _, opts := range []storage.Options{{}, {SkipBad: 5}, {Columns: []string{"text", "file_name"}}} {
		checkFirstRows(t, dir, opts, "", want)
		if err := firstStreamError(t, dir, opts); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("a stream with %+v: got %v, want %q", opts, err, want)
		}
	}
	withoutCaptions := storage.Options{Columns: []string{"file_name"}}
	checkFirstRows(t, dir, withoutCaptions, "file_name=string|a.jpg|b.jpg", "")
	if err := firstStreamError(t, dir, withoutCaptions); err != nil {
		t.Error(err)
	}
	files["b.txt"] = "犬"
	checkFirstRows(t, storagetest.WriteFiles(t, t.TempDir(), files), storage.Options{Columns: []string{"text"}}, "text=string|a door|犬", "")
}
