package conformance_test

import (
	"compress/gzip"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format/text"
	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

var lineEndingsCase = formattest.Case{Files: []string{"a.txt", "one\r\ntwo\rthree\n"}, Want: "text=one|two|three"}

func TestTextConformance(t *testing.T) { formattest.Run(t, text.Format, lineEndingsCase) }

func FuzzText(f *testing.F) { formattest.Fuzz(f, text.Format, lineEndingsCase) }

func TestReadPlainText(t *testing.T) {
	formattest.Check(t, map[string]formattest.Case{
		"prose":            {Files: []string{"a.txt", "Slowly, it came.\nOne\u2029part, too.\n\"Wait, she said.\n"}, Want: "text=Slowly, it came.|One\u2029part, too.|\"Wait, she said."},
		"line ends":        {Files: []string{"a.txt", "\ufeffa \r\n\nb\rc", "b.txt.gz", parttest.Compress(gzip.NewWriter, "d\n"), "README.txt", "no"}, Want: "text=a ||b|c|d"},
		"one like a table": {Files: []string{"a.txt", "1,000 ships", "b.txt", "Rain.", "c.txt", "Sun."}, Want: "text=1,000 ships|Rain.|Sun."},
		"like zlib":        {Files: []string{"a.txt", "x^2\n"}, Want: "text=x^2"},
		"no UTF-8":         {Files: []string{"a.txt", "café\ncaf\xe9\n"}, WantMessage: "line 2: the text is not valid UTF-8"},
	})
}
