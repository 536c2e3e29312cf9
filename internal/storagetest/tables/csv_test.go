package tables_test

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

func TestCSVHeadersAndQuotes(t *testing.T) {
	for _, c := range []struct{ text, want, say string }{
		{"Station,Oslo\nYear,2020\n\nday,temp\n1,2.5\n2,3.5\n", "day=[1 2] temp=float[2.5 3.5]", "table from line 4"},
		{"k,n\n\na,1\n2b,2\n", "k=string|a|2b n=[1 2]", ""},
		{"name,,\nann,x,y\nbob,x,w\n", "name=string|ann|bob f1=string|x|x f2=string|y|w", ""},
		{"word\ttag\n\"\tO\n\nno\tB\n\"\tO\n", `word=string|"|no|" tag=string|O|B|O`, "quotes are read as text"},
		{"1,2\n4,5\n", "", "looks like a row of data"},
		{"0,1\n4,5\n", "0=[4] 1=[5]", ""},
		{"a,b\nx,y,\nz,w,\n", "", "the row ends with a separator"},
	} {
		checkFirstRows(t, storagetest.WriteTextFiles(t, ".csv", c.text), storage.Options{}, c.want, c.say)
	}
}

func TestCSVColumnNameWithLeadingSpace(t *testing.T) {
	dir := storagetest.WriteTextFiles(t, ".csv", "a, b\n1, x\n")
	checkFirstRows(t, dir, storage.Options{Columns: []string{"b"}}, "b=string|x", "")
	checkFirstRows(t, dir, storage.Options{Columns: []string{" b"}}, " b=string| x", "")
}

func TestCSVIgnoresInvalidUTF8InUnselectedColumns(t *testing.T) {
	for line, texts := range map[string][]string{
		"line 3":    {"n,c\n1,x\n1,K\xf6ln\n1,y\n"},
		"line 2":    {"n,c\n1,5\n", "n,c\n1,\xf6\n1,\n", "n,c\n1,x\n"},
		"line 2002": {"n,c\n" + strings.Repeat("1,"+strings.Repeat("x", 600)+"\n", 2000) + "1,\xf6\n"},
	} {
		dir := storagetest.WriteTextFiles(t, ".csv", texts...)
		if got, said := formatFirstRows(t, dir, storage.Options{Cache: t.TempDir(), Columns: []string{"n"}}); got != "n=[1 1 1]" {
			t.Errorf("%s: got %s (%s), want n=[1 1 1]", line, got, said)
		}
		checkFirstRows(t, dir, storage.Options{}, "", line+": the text is not valid UTF-8")
	}
}

// A fractional fill value converts integer and boolean CSV columns with missing values to float64. Column c has a
// different type in each file, which forces the first file to be read again with the merged types.
func TestCSVFractionalFillConvertsColumnsToFloat(t *testing.T) {
	dir := storagetest.WriteTextFiles(t, ".csv", "a,b,c\n1,true,1\n,,2\n", "a,b,c\n3,false,0.5\n")
	checkFirstRows(t, dir, storage.Options{Fill: map[string]float64{"*": 0.5}},
		"a=float[1 0.5 3] b=float[1 0.5 0] c=float[1 2 0.5]", `["a" "b"] are converted to float64`)
}

func TestCSVRejectsUnknownTypeName(t *testing.T) {
	checkFirstRows(t, storagetest.WriteTextFiles(t, ".csv", "a\n1\n"), storage.Options{Types: map[string]string{"a": "u8"}}, "", "uint64, category or hash:N")
}
