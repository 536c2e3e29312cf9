package slashpath

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestNormalize(t *testing.T) {
	t.Chdir(t.TempDir())
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	drive := filepath.VolumeName(dir)
	for name, want := range map[string]string{
		`data\train\*.csv`:           "data/train/*.csv",
		`..\data/train\`:             "../data/train/",
		`D:\data`:                    "D:/data",
		`\data\*.csv`:                drive + "/data/*.csv",
		drive + `data\*.csv`:         filepath.ToSlash(dir) + "/data/*.csv",
		`\\server\share\data`:        "//server/share/data",
		`\\?\D:\data`:                "D:/data",
		`\\?\UNC\server\share\data`:  "//server/share/data",
		`\\?\Volume{01234567}\data`:  "//./Volume{01234567}/data",
		`{D:\train.csv,D:\test.csv}`: "{D:/train.csv,D:/test.csv}",
	} {
		if runtime.GOOS != "windows" { // a backslash is an ordinary character of a name, or an escape in a pattern
			want = name
		}
		if got := Normalize(name); got != want {
			t.Errorf("Normalize(%q) = %q, want %q", name, got, want)
		}
	}
}

func TestResolve(t *testing.T) {
	dir := t.TempDir()
	slashed := filepath.ToSlash(dir)
	for name, want := range map[string]string{"link/../a": slashed + "/link/../a", slashed + "/a": slashed + "/a", "/a": "/a"} {
		if got := Resolve(dir, name); got != want {
			t.Errorf("Resolve(%q, %q) = %q, want %q", dir, name, got, want)
		}
	}
}
