package storagetest

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
	"github.com/shardfeed/shardfeed/internal/storage/verify"
	"github.com/shardfeed/shardfeed/internal/testsupport/hubtest"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// RowCounters contains a function for each API that reads a dataset: Open, OpenStream and Verify. Each function
// returns the number of rows at path.
var RowCounters = map[string]func(path string, opts storage.Options) (int, error){
	"table": func(path string, opts storage.Options) (int, error) {
		table, err := storage.Open(path, opts)
		if err != nil {
			return 0, err
		}
		defer table.Close()
		return table.Len(), nil
	},
	"stream": func(path string, opts storage.Options) (int, error) {
		s, err := storage.OpenStream(path, opts)
		if err != nil {
			return 0, err
		}
		defer s.Close()
		var names []string
		for _, f := range s.Files() {
			names = append(names, f.Name)
		}
		scanner := s.Scan(opts.Context, names, 0, storage.WindowLimit{})
		defer scanner.Close()
		w, err := scanner.Next()
		if err != nil {
			return 0, err
		}
		defer w.Close()
		if w.Gaps {
			return 0, errors.New("the window has gaps")
		}
		return w.Len(), nil
	},
	"verify": func(path string, opts storage.Options) (int, error) {
		v, err := verify.Dataset(path, opts, nil, func(p verify.Problem) { opts.Warn("bad: " + p.String()) })
		return v.Rows, err
	},
}

// FolderCase is a test case for CheckFolders: the files in a directory, and the expected row count and messages.
type FolderCase struct {
	Files   map[string]string
	Path    string // path to open, relative to the directory
	Opts    storage.Options
	Rows    int    // expected row count; 0 if an error is expected
	Message string // regexp for the warnings and the error, with the directory removed; "" if none are expected
}

// CheckFolders reads each case with every function in RowCounters, from a local directory and from a mock Hugging
// Face Hub, and checks the row count and the messages.
func CheckFolders(t *testing.T, cases map[string]FolderCase) {
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			for _, root := range (DiscoveryCase{Texts: c.Files}).CreateDatasets(t) {
				for reader, read := range RowCounters {
					var mu sync.Mutex
					messages, opts := "", c.Opts
					opts.Context, opts.Cache = t.Context(), t.TempDir()
					opts.Warn = func(message string) {
						mu.Lock()
						defer mu.Unlock()
						messages += message + "\n"
					}
					rows, err := read(root+"/"+c.Path, opts)
					if err != nil {
						messages += err.Error()
					}
					messages = strings.ReplaceAll(messages, root, "")
					if rows != c.Rows || (messages == "") != (c.Message == "") || !regexp.MustCompile(c.Message).MatchString(messages) {
						t.Errorf("%s of %s: got %d rows and %q, want %d and %q", reader, root, rows, messages, c.Rows, c.Message)
					}
				}
			}
		})
	}
}

// DiscoveryCase is a test case for file discovery: a directory tree, the options to open it with, and the expected
// rows and messages.
type DiscoveryCase struct {
	Files         string            // space-separated names; each file has one row, whose value is the file's position in this list
	Texts         map[string]string // contents of additional files, by name
	Path          string            // path to open, relative to the directory
	Split, Config string
	Rows          string // expected result of ReadFirstColumn; "" if an error is expected
	Message       string // regexp for the warnings and the error; "" if none are expected
}

// CreateDatasets writes the test case's files to a local directory and to a mock Hugging Face Hub, and returns the
// paths of both copies.
func (c DiscoveryCase) CreateDatasets(t *testing.T) []string {
	dir, hub := slashpath.Join(t.TempDir(), "set"), hubtest.Start(t)
	put := func(name, text string) {
		hub.Put(name, []byte(text))
		name = filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(text), 0o666)); err != nil {
			t.Fatal(err)
		}
	}
	for i, name := range strings.Fields(c.Files) {
		switch path.Ext(name) {
		case ".png":
			put(name, "\x89PNG\r\n"+string(rune(i)))
		case ".parquet":
			put(name, EncodeParquet(t, struct{ N int64 }{int64(i)}))
		case ".mds": // the number of rows, their offsets, and the value
			put(name, "\x01\x00\x00\x00\x0c\x00\x00\x00\x14\x00\x00\x00"+string([]byte{0: byte(i), 7: 0}))
		default:
			put(name, fmt.Sprintf("n\n%d\n", i))
		}
	}
	for name, text := range c.Texts {
		put(name, text)
	}
	return []string{dir, "hf://datasets/user/set"}
}

// HeldOutCase describes a dataset, and what happens if it is opened. The files and rows are as in DiscoveryCase.
type HeldOutCase struct {
	Files       string
	Texts       map[string]string
	Path, Split string
	Err         string // a regexp for the error; "" if the dataset opens
	Rows        string // the rows of the dataset or, after an error, of the first path that the error suggests
}

// SuggestedPath matches the path that an error advises to open.
var SuggestedPath = lazy.Regexp(`(?:open|such as) '([^']*)'(?: \(\d+ of the \d+ files\))?( with Options.Split "\*")?`)

// CheckHeldOutCases opens each case locally and on the Hub, and follows the advice of any error.
func CheckHeldOutCases(t *testing.T, cases []HeldOutCase) {
	for i, c := range cases {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			for _, root := range (DiscoveryCase{Files: c.Files, Texts: c.Texts}).CreateDatasets(t) {
				opts := storage.Options{Split: c.Split, Cache: t.TempDir(), Warn: func(string) {}}
				rows, err := ReadFirstColumn(t, root+"/"+c.Path, opts)
				if (err == nil) != (c.Err == "") || err != nil && !regexp.MustCompile(c.Err).MatchString(err.Error()) {
					t.Fatalf("%+v: got the rows %q and the error %v", c, rows, err)
				}
				if err != nil && c.Rows != "" {
					advice := SuggestedPath().FindStringSubmatch(err.Error())
					if advice == nil {
						t.Fatalf("%+v: the error suggests no path: %v", c, err)
					}
					if advice[2] != "" {
						opts.Split = "*"
					}
					var adviceErr error
					if rows, adviceErr = ReadFirstColumn(t, advice[1], opts); adviceErr != nil {
						t.Fatalf("%+v: the advice of %q fails: %v", c, err, adviceErr)
					}
				}
				if rows != c.Rows {
					t.Errorf("%+v: got the rows %q after the error %v", c, rows, err)
				}
			}
		})
	}
}

// ReadFirstColumn opens a dataset, and returns the values in its first column, separated by spaces. An image is
// represented by its file number, followed by its class name and label if it has one, as in "3:ant0".
func ReadFirstColumn(t *testing.T, name string, opts storage.Options) (string, error) {
	table, err := storage.Open(name, opts)
	if err != nil {
		return "", err
	}
	defer table.Close()
	var rows []string
	for i := range table.Len() {
		b, err := table.Read(t.Context(), batch.Step{Samples: []int{i}})
		if err != nil {
			return "", err
		}
		columns := table.Columns()
		if first := b.Column(columns[0].Name); columns[0].Kind != "image" {
			rows = append(rows, fmt.Sprint(batch.View[int64](first)[0]))
		} else if rows = append(rows, fmt.Sprint(first.Data[6])); len(columns) > 1 && columns[1].Classes != nil {
			label := batch.View[int64](b.Column("label"))[0]
			rows[i] += fmt.Sprint(":", columns[1].Classes[label], label)
		}
		b.Release()
	}
	return strings.Join(rows, " "), nil
}

// Quoted returns the submatch of pattern in a message, which is the name that its advice refers to.
func Quoted(t *testing.T, pattern, message string) string {
	t.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(message)
	if m == nil {
		t.Fatalf("the message %q does not match %s", message, pattern)
	}
	return m[1]
}

// LongOrQuick returns full if the long tests are enabled, and quick otherwise. It also returns quick with -short, which
// CI passes when it uses the race detector.
func LongOrQuick(t *testing.T, full, quick int) int {
	if testing.Short() {
		return quick
	}
	return long.Pick(t, full, quick)
}

// SubsampleUnlessLong returns every third test case in the runs for which LongOrQuick returns quick, and all cases
// otherwise. Use it when all cases exercise the same concurrent code, so that a subset is enough for the race detector.
func SubsampleUnlessLong[T any](t *testing.T, cases []T) (subset []T) {
	stride := LongOrQuick(t, 1, 3)
	for i := 0; i < len(cases); i += stride {
		subset = append(subset, cases[i])
	}
	return subset
}
