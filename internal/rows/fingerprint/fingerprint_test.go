package fingerprint

import (
	"bytes"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

type file struct{ name, contents string }

type countingFile struct {
	io.ReaderAt
	bytesRead *atomic.Int64
}

func (f countingFile) ReadAt(b []byte, offset int64) (int, error) {
	f.bytesRead.Add(int64(len(b)))
	return f.ReaderAt.ReadAt(b, offset)
}

func listingOf(files []file, bytesRead *atomic.Int64) *Listing {
	return &Listing{
		Len:  len(files),
		File: func(i int) (string, int64) { return files[i].name, int64(len(files[i].contents)) },
		Stem: func(name string) string { return strings.TrimSuffix(name, path.Ext(name)) },
		Hash: func(i int, _ string, hash func(io.ReaderAt) ([]byte, error)) ([]byte, error) {
			return hash(countingFile{strings.NewReader(files[i].contents), bytesRead})
		},
	}
}

// local returns the fingerprint of files that have one row each.
func local(files ...file) Dataset {
	return New([]*Listing{listingOf(files, new(atomic.Int64))}, len(files), nil, nil)
}

func remote(files ...file) Dataset {
	listing := listingOf(files, nil)
	listing.Hash = nil
	return New([]*Listing{listing}, len(files), nil, nil)
}

func TestChangeSince(t *testing.T) {
	a, b, c := file{"old/a.csv", "one"}, file{"old/b.csv", "two"}, file{"old/c.csv", "six"}
	gzipAt := func(time string) file { return file{"a.gz", "\x1f\x8b\x08\x00" + time + "rows"} }
	arrow := func(id, rows string) file { return file{id + ".arrow", "\xff\xff\xff\xff\x04\x00\x00\x00" + id + rows} }
	for name, test := range map[string]struct {
		saved, current Dataset
		want           Change // Mismatch has only a word of the text
	}{
		"moved and renamed":     {local(a, b), local(file{"new/x", "one"}, file{"new/y", "two"}), Change{}},
		"uploaded":              {local(a, b), remote(file{"s3://b/a.csv", "one"}, file{"s3://b/b.csv", "two"}), Change{}},
		"compressed later":      {local(gzipAt("1111")), local(gzipAt("2222")), Change{}},
		"mapped again":          {local(arrow("1111", "rows")), local(arrow("2222", "rows")), Change{}},
		"mapped differently":    {local(arrow("1111", "rows")), local(arrow("2222", "swor")), Change{Mismatch: "contents"}},
		"unknown":               {Dataset{}, local(a), Change{}},
		"remote and rolled":     {remote(a, b), remote(b, c), Change{Mismatch: "names"}},
		"rolled":                {local(a, b), local(b, c), Change{Mismatch: "contents"}},
		"rewritten":             {local(a, b), local(a, file{b.name, "ten"}), Change{Mismatch: "contents", KeepsRows: true}},
		"converted":             {local(a, b), local(file{"new/a.tsv", "1"}, file{"new/b.tsv", "2"}), Change{Mismatch: "sizes", KeepsRows: true}},
		"appended":              {local(a, b), local(a, b, c), Change{Mismatch: "3 instead of 2", Appended: true}},
		"inserted":              {local(a, c), local(a, b, c), Change{Mismatch: "3 instead of 2"}},
		"rolled partitions":     {local(file{"d1/p", "1"}, file{"d2/p", "2"}), local(file{"d2/p", "2"}, file{"d3/p", "3"}), Change{Mismatch: "contents"}},
		"appended and replaced": {local(a, b), local(a, file{b.name, "ten"}, c), Change{Mismatch: "3 instead of 2"}},
	} {
		got := test.current.ChangeSince(test.saved.Source)
		if test.want.Mismatch != "" && strings.Contains(got.Mismatch, test.want.Mismatch) {
			got.Mismatch = test.want.Mismatch
		}
		if got != test.want {
			t.Errorf("%s: the change is %+v, want %+v", name, got, test.want)
		}
	}
}

func TestRenumberedClasses(t *testing.T) {
	withClasses := func(contents, names string) Dataset {
		listing := listingOf([]file{{"a", contents}}, new(atomic.Int64))
		return New([]*Listing{listing}, 1, map[string][]string{"label": strings.Split(names, "")}, nil)
	}
	saved := withClasses("old", "bcdefg").Source
	for names, want := range map[string]string{"bcdefg": "", "bcdefgh": "", "bcd": "", "abcdefg": "label", "bcdefh": "label", "cdefg": "label"} {
		if got := withClasses("new", names).ChangeSince(saved).Renumbered; got != want {
			t.Errorf("with the classes %s, the renumbered column is %q, want %q", names, got, want)
		}
	}
}

// Any edit to a file that fits in the limit is noticed. In a larger file, an edit at the start, middle or end is.
func TestExcerpts(t *testing.T) {
	for size, offsets := range map[int][]int{maxBytesRead: {0, 12345, maxBytesRead / 4, maxBytesRead - 1}, 8 << 20: {0, 4 << 20, 8<<20 - 1}} {
		contents := bytes.Repeat([]byte("x"), size)
		saved := local(file{"a", string(contents)})
		for _, offset := range offsets {
			edited := slices.Clone(contents)
			edited[offset]++
			if saved.Mismatch(local(file{"a", string(edited)}).Source) == "" {
				t.Errorf("an edit at byte %d of %d is not noticed", offset, size)
			}
		}
	}
}

func TestCostDoesNotGrowWithFiles(t *testing.T) {
	files, contents := make([]file, 9999), strings.Repeat("x", 1<<20)
	for i := range files {
		files[i] = file{fmt.Sprint(i), contents}
	}
	var bytesRead atomic.Int64
	d := New([]*Listing{listingOf(files[:5000], &bytesRead), listingOf(files[5000:], &bytesRead)}, 7, nil, nil)
	if prefix := (Files{Sources: []Source{d.Source}}).Prefix(); len(prefix) > 60 || bytesRead.Load() > maxBytesRead+8*maxFilesRead {
		t.Errorf("the fingerprint %q has read %d bytes", prefix, bytesRead.Load())
	}
	files[len(files)-1].contents = "y" + contents[1:]
	if d.Mismatch(local(files...).Source) == "" {
		t.Error("an edit to the last file is not noticed")
	}
}

func TestUnreadableFileLeavesNamesAndWarns(t *testing.T) {
	listing := listingOf([]file{{"a", "one"}}, nil)
	listing.Hash = func(int, string, func(io.ReaderAt) ([]byte, error)) ([]byte, error) { return nil, syscall.EIO }
	warning := ""
	d := New([]*Listing{listing}, 1, nil, func(text string) { warning = text })
	if d.Mismatch(local(file{"a", "one"}).Source) != "" || d.Mismatch(local(file{"b", "one"}).Source) == "" || warning == "" {
		t.Errorf("the fingerprint is %+v with the warning %q, want one of the names and a warning", d.Source, warning)
	}
}

// Checkpoints store this text, so it must never change.
func TestStoredText(t *testing.T) {
	files := []file{{"data/cat/0.png", "first"}, {"data/dog/1.png", strings.Repeat("second", 1<<18)}}
	d := New([]*Listing{listingOf(files, new(atomic.Int64))}, 2, map[string][]string{"label": {"cat", "dog"}}, nil)
	const want = "files/1(- 2:2:c32d3dc0:d9c3a450:3f059458:5ab9ae50:3f73b8.2.a5bc32f3d428 select=09af) over "
	if got := (Files{Sources: []Source{{}, d.Source}, Selection: "09af"}).Prefix(); got != want {
		t.Errorf("the prefix is %q, want %q", got, want)
	}
}

func FuzzCut(f *testing.F) {
	for _, seed := range []string{"keyed/1(3)", "files/3(", "files/2(time=a:b matrix=c:%,d select=1) over ", "files/1(- 1:2:a::b:c:d.2.0123456789ab select=1 process=3) over x", "files/1(1:1:a:b:c:d:e.-9.) over "} {
		f.Add(seed)
	}
	current := New([]*Listing{listingOf([]file{{"a", "1"}, {"b", "2"}}, new(atomic.Int64))}, 2, map[string][]string{"": {"x"}}, nil)
	f.Fuzz(func(t *testing.T, order string) {
		files, rest, err := Cut(order)
		if err != nil || !files.IsKnown() {
			return
		}
		current.ChangeSince(files.Source(0)) // must not panic
		again, restAgain, err := Cut(files.Prefix() + rest)
		if err != nil || again.Prefix() != files.Prefix() || restAgain != rest {
			t.Errorf("%q is parsed as %+v and %q, but their text as %+v and %q with the error %v", order, files, rest, again, restAgain, err)
		}
	})
}
