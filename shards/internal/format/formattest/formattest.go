// Package formattest is the conformance suite for formats. The package of each format calls [Run]
// and [Fuzz] from an external test package.
package formattest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/format/all"
	"github.com/shardfeed/shardfeed/shards/internal/format/internal/parttest"
	"github.com/shardfeed/shardfeed/shards/internal/ipcfile"
	"github.com/shardfeed/shardfeed/shards/internal/source"
)

// Case is a small data set, and the rows that it has.
type Case struct {
	// Files has the names and the contents of the files in turn. Path replaces it, and names a
	// file or directory.
	Files []string
	Path  string

	Options format.Options

	// Want has the columns as in "id=1|2|null name=a|b|c list=1 2||3". An image is <content>,
	// without the magic bytes of JPEG and PNG.
	Want string
	// Said is a part of the warnings or the error. If it is "", there must be none.
	Said string

	// Declared is shards.Options.Types for a stream, if its first file doesn't tell the columns.
	Declared map[string]string

	recorded *record // replaces Want and Said
}

// Run checks a format with some data sets that it can read:
//
//   - It is in the list of package all, which recognizes the files.
//   - The rows are right, also if parts are read again, in another order or at the same time.
//   - Reading stops if write fails or the context ends.
//   - A column has the same values if it alone is wanted.
//   - Truncated and damaged files cause no panic, and an error names the file.
//   - shards.Open gives the same rows: through the cache, with a small budget, through a local
//     index, and through an index over HTTP.
//   - shards.OpenStream gives the same rows, with and without an index, and resumes at each window.
//
// Run changes variables of package cache, so it must not be called from a parallel test.
func Run(t *testing.T, f *format.Format, cases ...Case) {
	t.Helper()
	if err := checkDeclaration(f); err != nil {
		t.Fatal(err)
	}
	if len(cases) == 0 {
		t.Fatalf("format %s has no test cases", f.Name)
	}
	for _, c := range cases {
		t.Run(c.name(), func(t *testing.T) {
			d := dataSet{format: f, Case: c, path: c.write(t)}
			if !t.Run("values", d.testValues) {
				return
			}
			t.Run("order", d.testOrder)
			t.Run("stop", d.testStop)
			t.Run("wanted", d.testWanted)
			t.Run("damage", d.testDamage)
			t.Run("cache", d.testCache)
			t.Run("index", d.testIndex)
			t.Run("stream", d.testStream)
		})
	}
}

// validName matches the names that the cache accepts for its entries. It uses copy and rows itself.
var validName = lazy.Regexp(`^[a-z0-9]+$`)

func checkDeclaration(f *format.Format) error {
	switch {
	case !slices.Contains(all.Formats(), f) && !slices.Contains(all.Fallbacks(), f):
		return fmt.Errorf("format %s is not registered; add it to all.Formats", f.Name)
	case !validName().MatchString(f.Name) || f.Name == "copy" || f.Name == "rows":
		return fmt.Errorf("invalid format name %q: must contain only lower-case letters and digits, "+
			"and must not be \"copy\" or \"rows\"", f.Name)
	case len(f.Suffixes) == 0 || slices.ContainsFunc(f.Suffixes, func(s string) bool { return s == "" || s != strings.ToLower(s) }):
		return fmt.Errorf("format %s has invalid suffixes %q: expected one or more non-empty, lower-case suffixes",
			f.Name, f.Suffixes)
	case f.Open == nil:
		return fmt.Errorf("format %s has no Open function", f.Name)
	case f.Folder && !f.OneGroup, (f.Folder || f.Listed) && f.HasRows == nil:
		return fmt.Errorf("format %s: Folder requires OneGroup and HasRows, and Listed requires HasRows", f.Name)
	case all.Named(f.Name).Version != f.Version:
		return fmt.Errorf("format name %s is already registered with a different version", f.Name)
	}
	return nil
}

// Check reads each data set in the format that package all chooses. It compares only Want and Said,
// so it also takes cases that fail, whose Want is "".
func Check(t *testing.T, cases map[string]Case) {
	t.Helper()
	for name, c := range cases {
		if err := c.compare(c.Read(t)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Read reads the data set in the format that package all chooses. It returns what Want and Said describe.
func (c Case) Read(t *testing.T) (got, said string) {
	columns, said, err := read(t.Context(), c.write(t), c.Options)
	if err != nil {
		return "", err.Error()
	}
	return render(columns), said
}

func (c Case) compare(got, said string) error {
	if got != c.Want || !strings.Contains(said, c.Said) || c.Said == "" && said != "" {
		return fmt.Errorf("got %.300q with warnings %q, want %.300q with warnings %q", got, said, c.Want, c.Said)
	}
	return nil
}

func (c Case) name() string {
	if c.Path == "" && len(c.Files) > 0 {
		return c.Files[0]
	}
	return filepath.Base(c.Path)
}

// write returns the path of a copy of the data set. Its parent is a temporary directory.
func (c Case) write(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	if c.Path == "" {
		dir = filepath.Join(dir, "data")
		parttest.Write(t, dir, c.Files...)
		return dir
	}
	path := filepath.Join(dir, filepath.Base(c.Path))
	info, err := os.Stat(c.Path)
	if err != nil {
		t.Fatal(err)
	}
	if info.IsDir() {
		if err := os.CopyFS(path, os.DirFS(c.Path)); err != nil {
			t.Fatal(err)
		}
		return path
	}
	// A format may look for files with the same stem.
	beside, _ := filepath.Glob(format.TrimExt(c.Path) + ".*")
	for _, name := range append(beside, c.Path) {
		parttest.Write(t, dir, filepath.Base(name), parttest.Content(t, name))
	}
	return path
}

// open returns the format that package all chooses for a path, and the parts.
func open(ctx context.Context, path string, opts format.Options) (*format.Format, []format.Part, error) {
	files, err := source.List(ctx, path)
	if err != nil {
		return nil, nil, err
	}
	f, files, err := all.Choose(ctx, files, opts)
	if err != nil {
		return nil, nil, err
	}
	f.WarnUnused(ctx, opts)
	parts, err := f.Parts(ctx, &format.Set{Files: files, Options: opts})
	return f, parts, err
}

// read returns the rows at a path, and the warnings and faults.
func read(ctx context.Context, path string, opts format.Options) (columns []format.Column, said string, err error) {
	ctx, warnings := format.Collect(ctx)
	_, parts, err := open(ctx, path, opts)
	if err != nil {
		return nil, "", err
	}
	for i, p := range parts {
		parts[i].Read = func(_ context.Context, write func([]format.Column) error) error {
			return p.Read(ctx, func(block []format.Column) error {
				for _, c := range block {
					if c.Fault != "" {
						format.Warn(ctx, c.Fault)
					}
				}
				return write(block)
			})
		}
	}
	columns, err = parttest.ReadAll(parts)
	return columns, strings.Join(warnings(), "\n"), err
}

// render returns columns as Case.Want has them.
func render(columns []format.Column) string {
	texts := make([]string, len(columns))
	for k, c := range columns {
		rows := make([]string, c.Rows)
		for i := range rows {
			rows[i] = renderRow(c, i)
		}
		texts[k] = c.Name + "=" + strings.Join(rows, "|")
	}
	return strings.Join(texts, " ")
}

var withoutMagic = strings.NewReplacer(parttest.JPEG, "", parttest.PNG, "")

func renderRow(c format.Column, i int) string {
	if c.Null != nil && c.Null[i] {
		return "null"
	}
	row := c.Row(i)
	var values []string
	switch {
	case c.Kind == ipcfile.Image:
		return "<" + withoutMagic.Replace(string(row.Data)) + ">"
	case c.Kind == ipcfile.Bool:
		for _, v := range row.Data {
			values = append(values, strconv.FormatBool(v != 0))
		}
	case c.Kind != ipcfile.Number:
		return string(row.Data)
	case c.Type == batch.Uint64:
		return strings.Trim(fmt.Sprint(batch.Append[uint64](nil, row)), "[]")
	case c.Type < batch.Float16:
		return strings.Trim(fmt.Sprint(batch.Append[int64](nil, row)), "[]")
	default:
		for _, v := range batch.Append[float64](nil, row) {
			values = append(values, strconv.FormatFloat(v, 'f', -1, max(32, 8*c.Type.Size())))
		}
	}
	return strings.Join(values, " ")
}
