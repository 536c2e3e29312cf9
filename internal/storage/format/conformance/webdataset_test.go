package conformance_test

import (
	"compress/gzip"
	"fmt"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/webdataset"
	"github.com/shardfeed/shardfeed/internal/storagetest/formattest"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
)

// mixedExtensionsCase is a tar archive with a .jpg image, a .png image and a NumPy array.
var mixedExtensionsCase = formattest.Case{
	Files:       []string{"a.tar", parttest.Tar("0.jpg", "A", "0.npy", parttest.NPY("'|S1'", "(1, 2)", "ab"), "1.png", "B")},
	Want:        `__key__=0|1 jpg=<A>|<B> npy=[["a","b"]]|null`,
	WantMessage: "the .png file is read into",
}

func webDatasetCases(t testing.TB) []formattest.Case {
	all := formattest.RecordedCases(t, "webdataset", "webdataset/*")
	all[0].StreamTypes = map[string]string{"txt.gz": "string"} // only the first archive has this column
	return append(all, mixedExtensionsCase)
}

func TestWebDatasetConformance(t *testing.T) {
	formattest.Run(t, webdataset.Format, webDatasetCases(t)...)
}

func FuzzWebDataset(f *testing.F) { formattest.Fuzz(f, webdataset.Format, webDatasetCases(f)...) }

func TestWebDatasetGroupsFilesIntoSamples(t *testing.T) {
	one := func(files ...string) []string { return []string{"0.tar", parttest.Tar(files...)} }
	unsorted := parttest.Tar("2.png", "c", "0.jpg", "A", "1.png", "b", "2.jpg", "C", "0.png", "a", "1.jpg", "B")
	joined := "__key__=2|0|1 png=<c>|<a>|<b> jpg=<C>|<A>|<B>"
	var dots []string
	for i := range format.MaxAbsent + 2 {
		dots = append(dots, fmt.Sprintf("%d.%[1]d.bin", i), "")
	}
	formattest.Check(t, map[string]formattest.Case{
		"endings vary":            {Files: append(one("0.jpg", "A", "0.txt", "a", "1.webp", "B", "1.txt", "b"), "1.tar", parttest.Tar("2.png", "C", "2.txt", "c")), Want: "__key__=0|1|2 jpg=<A>|<B>|<C> txt=a|b|c", WantMessage: `.png file is read into column "jpg"`},
		"photos and masks":        {Files: one("0.jpg", "A", "0.png", "a", "1.png", "b"), Want: "__key__=0|1 jpg=<A>|null png=<a>|<b>"},
		"unsorted":                {Files: []string{"0.tar", unsorted}, Want: joined, WantMessage: "--sort=name"},
		"unsorted and compressed": {Files: []string{"0.tgz", parttest.Compress(gzip.NewWriter, unsorted)}, Options: format.Options{Refs: true}, Want: joined, WantMessage: "--sort=name"},
		"a key comes again":       {Files: one("0.txt", "a", "1.txt", "b", "0.txt", "c"), Want: "__key__=0|1|0 txt=a|b|c"},
		"two directories":         {Files: one("x/0.jpg", "A", "y/1.txt", "a"), Want: "__key__=x/0|y/1 jpg=<A>|null txt=null|a", WantMessage: "put them in one directory"},
		"endings of the writer":   {Files: one("__meta__/x.json", "{}", "0.class", " -9223372036854775808", "0.img", parttest.JPEG+"A"), Want: "__key__=0 class=-9223372036854775808 img=<A>"},
		"no integers":             {Files: one("0.cls", "cat", "0.id", "18446744073709551615"), Want: "__key__=0 cls=cat id=18446744073709551615", WantMessage: "returned unparsed"},
		"a bad column":            {Files: one("0.txt", "\xe9", "0.cls", "1"), Want: "__key__=0 txt=null cls=1", WantMessage: "row 0: 0.txt: the text is not valid UTF-8"},
		"no ending":               {Files: one("0.txt", "a", "labels", ""), Want: "__key__=0 txt=a", WantMessage: `without an extension ("labels")`},
		"ever new endings":        {Files: one(dots...), WantMessage: "first dot"},
	})
}
