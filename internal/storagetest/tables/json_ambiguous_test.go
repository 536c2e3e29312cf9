package tables_test

import (
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storagetest"
)

const cocoAnnotations = `{"info":{},"images":[{"id":1},{"id":2}],"annotations":[{"id":5}]}`

func TestJSONObjectWithManyRowsIsRefusedUntilItsLayoutIsSet(t *testing.T) {
	for _, c := range []struct {
		files   []string
		message string
		advised storage.Options
		want    string
	}{
		{[]string{cocoAnnotations}, `one of ["images" "annotations"]`, storage.Options{Field: "images"}, "id=[1 2]"},
		{[]string{cocoAnnotations, strings.ReplaceAll(cocoAnnotations, "5", "16")}, "Options.Field", storage.Options{Field: "annotations"}, "id=[5 16]"},
		{[]string{`{"a":[1,2],"b":[3,4]}`}, `"columns"`, storage.Options{Orient: "columns"}, "a=[1 2] b=[3 4]"},
		{[]string{`{"a":[1,2],"b":[3,4]}`}, `"row"`, storage.Options{Orient: "row"}, "a=[1 2] b=[3 4]"},
		{[]string{`{"a.jpg":{"y":1},"b.jpg":{"y":2}}`}, `"index"`, storage.Options{Orient: "index"}, "y=[1 2] __key__=string|a.jpg|b.jpg"},
		{[]string{`{"status":"ok","result":{"rows":[{"y":1},{"y":2}]}}`}, "result.rows", storage.Options{Field: "result.rows"}, "y=[1 2]"},
		{[]string{`{"9001":{"y":1},"512":{"y":2}}`}, `"9001" look like IDs`, storage.Options{Orient: "index"}, "y=[1 2]"},
		{[]string{`{"007":{"y":1},"012":{"y":2}}`}, `"007" look like IDs`, storage.Options{Orient: "index"}, "y=[1 2]"},
	} {
		dir := storagetest.WriteTextFiles(t, ".json", c.files...)
		for _, opts := range []storage.Options{{}, {SkipBad: 10}} {
			checkFirstRows(t, dir, opts, "", c.message)
			if err := firstStreamError(t, dir, opts); err == nil || !strings.Contains(err.Error(), c.message) {
				t.Errorf("a stream of %s with SkipBad %d: got %v, want %q", c.files, opts.SkipBad, err, c.message)
			}
		}
		checkFirstRows(t, dir, c.advised, c.want, "")
	}
}

func TestOrdinaryJSONObjectsAreNotRefused(t *testing.T) {
	for _, c := range []struct {
		files         []string
		want, warning string
	}{
		{[]string{`{"9001":{"id":9001},"512":{"id":512}}`}, "id=[9001 512]", ""},
		{[]string{`{"0":{"y":1}}`, `{"500":{"y":2},"501":{"y":3}}`}, "y=[1 2 3]", "are discarded"},
		{[]string{`{"id":7,"box":[1,2]}`}, "id=[7] box=[1 2]", "is read as one row"},
		{[]string{`{"id":1,"items":[{"n":1}]}`, `{"id":2,"items":[{"n":2}]}`}, `id=[1 2] items=json|[{"n":1}]|[{"n":2}]`, "is read as one row"},
	} {
		checkFirstRows(t, storagetest.WriteTextFiles(t, ".json", c.files...), storage.Options{}, c.want, c.warning)
	}
}

func TestFieldOfEmptyOrTruncatedJSONFile(t *testing.T) {
	opts := storage.Options{Field: "data"}
	checkFirstRows(t, storagetest.WriteTextFiles(t, ".json", `{"data":[{"n":1}]}`, "\n"), opts, "n=[1]", "")
	checkFirstRows(t, storagetest.WriteTextFiles(t, ".json", ""), opts, "", "has no rows")
	checkFirstRows(t, storagetest.WriteTextFiles(t, ".json", `{"data":`), opts, "", "line 1")
}
