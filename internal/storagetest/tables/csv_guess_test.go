package tables_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

func TestRepeatedValueRevealsMissingCSVHeader(t *testing.T) {
	var triples strings.Builder
	for i := range 90 {
		word := fmt.Sprintf("%c%c", 'a'+i/26, 'a'+i%26)
		relation := "has" + word
		if i%15 == 0 {
			relation = "bornIn"
		}
		fmt.Fprintf(&triples, "from%s\tto%[1]s\t%s\n", word, relation)
	}
	path := filepath.Join(storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.txt": triples.String()}), "a.txt")
	checkFirstRows(t, path, storage.Options{}, "", "set header=none")
	storagetest.CheckWarning(t, path, storage.Options{CSV: map[string]string{"header": "none"}}, 90, "")
}

func TestTextThatResemblesAnotherFormat(t *testing.T) {
	for name, line := range map[string]string{"a.txt": "It rang # times.<|endoftext|>", "wiki.raw": " = Part # = "} {
		dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{name: generateLines(line)})
		lines := strings.Split(generateLines(line), "\n")
		checkFirstRows(t, dir, storage.Options{}, "text=string|"+strings.Join(lines[:3], "|"), "")
		storagetest.CheckWarning(t, dir, storage.Options{}, 30, "")
	}
}

func TestTablesWithSpacesOrDoubleColons(t *testing.T) {
	for name, text := range map[string]string{
		"a.txt":  "7, red, 1\n9, red, 4\n",
		"a.data": "7, red, 1\n9, red, 4\n",
		"a.dat":  "7::red::1\n9::red::4\n",
	} {
		dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{name: text})
		checkFirstRows(t, dir, storage.Options{}, "f0=[7 9] f1=string|red|red f2=[1 4]", "")
	}
	dir := storagetest.WriteFiles(t, t.TempDir(), map[string]string{"a.data": "en, de\ndog, Hund\n"})
	checkFirstRows(t, dir, storage.Options{}, "", `set Options.Format to "csv"`)
	checkFirstRows(t, dir, storage.Options{Format: "csv"}, "en=string|dog de=string|Hund", "")
	dir = storagetest.WriteTextFiles(t, ".csv", "en::de\ndog::Hund\n")
	checkFirstRows(t, dir, storage.Options{CSV: map[string]string{"sep": "::"}}, "en=string|dog de=string|Hund", "")
}

func TestSkipBadDoesNotHideDoubtsAboutCSVFiles(t *testing.T) {
	for advice, text := range map[string]string{
		"header=none":  "1,2,3\n5,0,1\n",
		"skiprows=[1]": "t,v\ns,m\n1,2\n",
		"skipfooter=1": "k,n\na,4\nb,5\nTotal,9\n",
		"quoting=none": "n,t\n1,\"a\n2,\"b\n",
		"header=0":     "en,de\ndog,Hund\nen,de\n",
		`sep="~"`:      "a~b\n1~2\n",
	} {
		dir, opts := storagetest.WriteTextFiles(t, ".csv", text), storage.Options{SkipBad: 10, Cache: t.TempDir()}
		checkFirstRows(t, dir, opts, "", advice)
		stream, err := storage.OpenStream(dir, opts)
		if err == nil {
			stream.Close()
		}
		if err == nil || !strings.Contains(err.Error(), advice) {
			t.Errorf("stream of %q: got the error %v, want the advice %s", text, err, advice)
		}
	}
}
