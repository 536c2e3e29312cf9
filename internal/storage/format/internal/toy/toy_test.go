package toy_test

import (
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/internal/toy"
	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// init registers the toy format for these tests. A real format is listed in package all instead.
func init() {
	formats := append(all.Formats(), toy.Format)
	all.Formats = func() []*format.Format { return formats }
}

var example = formattest.Case{
	Files: []string{"a.twopart", "2PRT\x02\x02\x01\x02\x03\x04", "b.twopart", "2PRT\x00\x01\x05"},
	Want:  "n=1|2|3|4|5",
}

func TestToyConformance(t *testing.T) { formattest.Run(t, toy.Format, example) }

func FuzzToy(f *testing.F) { formattest.Fuzz(f, toy.Format, example) }
