// Package formattest is the conformance test suite for file formats. Each format calls [Run] and [Fuzz] from its
// external test package.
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
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/format/ipcfile"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/storagetest/parttest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// Case is a test case: a small dataset and the expected result of reading it.
type Case struct {
	// Files lists alternating file names and contents. Alternatively, Path names an existing file or directory.
	Files []string
	Path  string

	Options format.Options

	// Want is the expected columns, in the form "id=1|2|null name=a|b|c list=1 2||3". An image is written as
	// <content>, without the JPEG or PNG magic bytes.
	Want string
	// WantMessage is a substring of the expected warnings or error. If it is empty, none are expected.
	WantMessage string

	// StreamTypes is passed as shards.Options.Types when streaming. Set it if the columns cannot be inferred from the
	// first file.
	StreamTypes map[string]string

	recorded *expectation // if not nil, used instead of Want and WantMessage
}

// Run tests format f on the valid datasets in cases. It checks that:
//
//   - The format is registered in package all, which recognizes the files.
//   - The rows are correct, even if parts are read repeatedly, out of order or concurrently.
//   - Reading stops if write fails or the context is canceled.
//   - Each column has the same values when it is the only one selected.
//   - Truncated and corrupt files cause no panic, and errors include the file name.
//   - shards.Open returns the same rows through the cache, with a small cache size limit, through a local index, and
//     through an index over HTTP.
//   - storage.OpenStream returns the same rows with and without an index, and can resume at each window.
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
	runsAll := long.Pick(t, !long.ShortOnWindows(), false)
	for i, c := range cases {
		t.Run(c.name(), func(t *testing.T) {
			d := caseRunner{format: f, Case: c, path: c.write(t)}
			if !t.Run("values", d.testValues) {
				return
			}
			t.Run("order", d.testOrder)
			t.Run("stop", d.testStop)
			t.Run("wanted", d.testWanted)
			t.Run("damage", d.testCorruption)
			if !runsAll && i > 0 { // the remaining tests are slow, and mostly run code that all cases share
				return
			}
			t.Run("cache", d.testCache)
			t.Run("index", d.testIndex)
			t.Run("stream", d.testStream)
		})
	}
}

// validName matches the format names that the cache accepts for its entries. The cache also reserves the names "copy"
// and "rows".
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
	case f.Folder && !f.OneGroup, (f.Folder || f.HasManifest) && f.HasRows == nil:
		return fmt.Errorf("format %s: Folder requires OneGroup and HasRows, and Listed requires HasRows", f.Name)
	case all.Lookup(f.Name).Version != f.Version:
		return fmt.Errorf("format name %s is already registered with a different version", f.Name)
	}
	return nil
}

// Check reads each dataset in its detected format, and compares the result with Want and WantMessage. Unlike Run, it
// accepts cases that are expected to fail, whose Want is empty.
func Check(t *testing.T, cases map[string]Case) {
	t.Helper()
	for name, c := range cases {
		if err := c.compare(c.Read(t)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Read reads the dataset in its detected format. It returns the columns in the notation of Case.Want, and the text of
// any warnings or error.
func (c Case) Read(t *testing.T) (got, messages string) {
	columns, messages, err := read(t.Context(), c.write(t), c.Options)
	if err != nil {
		return "", err.Error()
	}
	return render(columns), messages
}

func (c Case) compare(got, messages string) error {
	hasUnexpectedMessage := c.WantMessage == "" && messages != ""
	if got != c.Want || !strings.Contains(messages, c.WantMessage) || hasUnexpectedMessage {
		return fmt.Errorf("got %.300q with warnings %q, want %.300q with warnings %q", got, messages, c.Want, c.WantMessage)
	}
	return nil
}

func (c Case) name() string {
	if c.Path == "" && len(c.Files) > 0 {
		return c.Files[0]
	}
	return filepath.Base(c.Path)
}

// write copies the dataset into a new temporary directory, and returns the path of the copy.
func (c Case) write(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	if c.Path == "" {
		dir = slashpath.Join(dir, "data")
		parttest.Write(t, dir, c.Files...)
		return dir
	}
	path := slashpath.Join(dir, filepath.Base(c.Path))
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
	siblings, _ := filepath.Glob(format.TrimExt(c.Path) + ".*")
	for _, name := range append(siblings, c.Path) {
		parttest.Write(t, dir, filepath.Base(name), parttest.Content(t, name))
	}
	return path
}

// open detects the format of the dataset at path, and returns the format and the dataset's parts.
func open(ctx context.Context, notes note.Sink, path string, opts format.Options) (*format.Format, []format.Part, error) {
	files, err := source.List(ctx, path)
	if err != nil {
		return nil, nil, err
	}
	f, files, err := all.Choose(ctx, notes, files, opts)
	if err != nil {
		return nil, nil, err
	}
	f.WarnUnused(notes, opts, files)
	parts, err := f.Parts(ctx, notes, &format.Set{Files: files, Options: opts})
	return f, parts, err
}

// read reads all rows of the dataset at path. messages contains the warnings and column errors, one per line.
func read(ctx context.Context, path string, opts format.Options) (columns []format.Column, messages string, err error) {
	notes, warnings := note.Discard.Collect()
	_, parts, err := open(ctx, notes, path, opts)
	if err != nil {
		return nil, "", err
	}
	for i, p := range parts {
		parts[i].Read = func(_ context.Context, _ note.Sink, write func([]format.Column) error) error {
			return p.Read(ctx, notes, func(block []format.Column) error {
				for _, c := range block {
					if c.Fault != "" {
						notes.Warn(c.Fault)
					}
				}
				return write(block)
			})
		}
	}
	columns, err = parttest.ReadAll(parts)
	var texts []string
	for _, n := range warnings() {
		texts = append(texts, n.String())
	}
	return columns, strings.Join(texts, "\n"), err
}

// render formats columns in the notation of Case.Want.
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
