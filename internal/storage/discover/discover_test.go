package discover

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shardfeed/shardfeed/internal/storage/format/all"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// FuzzDescriptions fuzzes the parsers for dataset cards, file patterns, split names and the names of copies.
func FuzzDescriptions(f *testing.F) {
	f.Add("---\nconfigs:\n- config_name: a\n  data_dir: x\n  data_files:\n  - split: s\n    path: ['**/[!b]*']\n---\n", "x/a.csv x/y/b.csv")
	f.Add("", "a(1).csv a.csv train/cat/1.png val/dog/10.png data/a-00000-of-00001.csv")
	f.Fuzz(func(t *testing.T, text, names string) {
		rels := slices.DeleteFunc(strings.Fields(names+" a"), func(name string) bool { return !fs.ValidPath(name) || name == "." })
		slices.Sort(rels)
		var files []source.File
		for _, rel := range rels {
			files = append(files, source.File{Name: "root/" + rel, Root: "root", Size: 1})
		}
		s := newSearch("root", files)
		configs, _ := parseCard([]byte(text))
		for _, c := range configs {
			s.resolveConfig(&c)
			if len(c.files) > len(files) {
				t.Errorf("config %q has files twice", c.Name)
			}
		}
		inferRule(rels, len(text)%2 == 0)
		s.patternFor(files[:1])
		s.findCopy(all.Lookup("csv"), files, func(filePair) bool { return true })
		for i, rest := range trimToClassDirs(rels, "train", true, nil) {
			if !strings.HasSuffix("/"+rels[i], "/"+rest) {
				t.Errorf("%q is not the end of %q", rest, rels[i])
			}
		}
	})
}

// BenchmarkFind measures Find on 2,000 and 20,000 files. Time and memory should grow linearly with the number of
// files.
func BenchmarkFind(b *testing.B) {
	for _, c := range []struct{ name, head string }{{"%s/%06d/0.arrow", "ARROW1"}, {"%s/%06d/0.png", "\x89PNG\r\n"}, {"%s-%06d.parquet", "PAR1"}} {
		for _, n := range []int{2000, 20000} {
			b.Run(fmt.Sprint(filepath.Ext(c.name)[1:], "/", n), func(b *testing.B) {
				dir := b.TempDir()
				for i := range n {
					name := filepath.Join(dir, fmt.Sprintf(c.name, []string{"train", "test"}[i%2], i))
					if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o777), os.WriteFile(name, []byte(c.head), 0o666)); err != nil {
						b.Fatal(err)
					}
				}
				b.ReportAllocs()
				for b.Loop() {
					found, err := Find(b.Context(), dir, Options{Split: "test", Unread: func(string) {}})
					if err != nil || len(found.Files) != n/2 || found.Manifests.CheckComplete(found.Shards) != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
