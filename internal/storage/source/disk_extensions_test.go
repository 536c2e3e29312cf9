package source

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLacksCompanion(t *testing.T) {
	ctx := With(t.Context(), "", nil)
	defer Release(ctx)
	sessionOf(ctx).extensionsIn("data/").record([]string{"a.007.bin", "a.007.IDX.gz", "labels-ubyte", "nested"})
	for name, want := range map[string]bool{
		"a.007.idx.gz":  false, // the file system may ignore case
		"a.007.IDX.gz":  false,
		"labels-ubyte":  false,
		"nested/a.mds":  false,
		"a.007.idx.zst": true,
		"a.007.index":   true,
	} {
		if got := LacksCompanion(ctx, File{Name: "data/a.007.bin"}, name); got != want {
			t.Errorf("LacksCompanion(%q) = %v, want %v", name, got, want)
		}
	}
	if LacksCompanion(ctx, File{Name: "other/a.007.bin"}, "a.007.index") {
		t.Error("the listing of one directory was used for another")
	}
}

func TestListingThatOmitsTheDataFileIsIgnored(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "listed.bin"), nil, 0o666); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]bool{"listed.bin": true, "omitted.bin": false} {
		var d dirExtensions
		d.listDirOf(t.Context(), File{Name: filepath.Join(dir, name)})
		if got := d.present.Load() != nil; got != want {
			t.Errorf("%s: listing recorded = %v, want %v", name, got, want)
		}
	}
}
