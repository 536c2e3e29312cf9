package source

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	storage "github.com/shardfeed/shardfeed/internal/files/disk"
)

func TestRememberReadsAgainOnlyAfterAChange(t *testing.T) {
	type request struct {
		what, name string
		version    storage.Version
	}
	original := request{"head", "/mount/a.arrow", storage.Version{Size: 100, Modified: 1e9, Changed: 2e9, Inode: 7}}
	for _, c := range []struct {
		name   string
		change func(*request)
		want   string
	}{
		{"nothing", func(*request) {}, "old"},
		{"the inode, as after a remount", func(r *request) { r.version.Inode++ }, "old"},
		{"the size", func(r *request) { r.version.Size++ }, "new"},
		{"the modification time", func(r *request) { r.version.Modified++ }, "new"},
		{"the change time", func(r *request) { r.version.Changed++ }, "new"},
		{"the file name", func(r *request) { r.name = "/mount/b.arrow" }, "new"},
		{"the part of the file", func(r *request) { r.what = "footer" }, "new"},
	} {
		t.Run(c.name, func(t *testing.T) {
			cache := t.TempDir()
			// Each call has a context of its own, like a new start of the program.
			remember := func(r request, content string) string {
				got, err := Remember(With(t.Context(), cache, nil), r.what, r.name, r.version, returning(content))
				if err != nil {
					t.Fatal(err)
				}
				return string(got)
			}
			remember(original, "old")
			changed := original
			c.change(&changed)
			if got := remember(changed, "new"); got != c.want {
				t.Errorf("got the %s bytes, want the %s ones", got, c.want)
			}
		})
	}
}

func TestRememberDoesNotStoreAFailedRead(t *testing.T) {
	ctx := With(t.Context(), t.TempDir(), nil)
	failure := errors.New("the mount is down")
	_, err := Remember(ctx, "head", "/mount/a", storage.Version{}, func() ([]byte, error) { return []byte("partial"), failure })
	if !errors.Is(err, failure) {
		t.Fatalf("got the error %v, want %v", err, failure)
	}
	checkRemembered(ctx, t, "whole", "whole")
}

func TestRememberUsesMemoryIfTheCacheIsNotWritable(t *testing.T) {
	notAFolder := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(notAFolder, nil, 0o666); err != nil {
		t.Fatal(err)
	}
	ctx := With(t.Context(), notAFolder, nil)
	checkRemembered(ctx, t, "old", "old")
	checkRemembered(ctx, t, "new", "old")
	Release(ctx)
	checkRemembered(ctx, t, "new", "new")
}

// checkRemembered checks what Remember returns for one version of one file, if a read would return content.
func checkRemembered(ctx context.Context, t *testing.T, content, want string) {
	t.Helper()
	got, err := Remember(ctx, "head", "/mount/a", storage.Version{}, returning(content))
	if err != nil || string(got) != want {
		t.Errorf("got %q and the error %v, want %q", got, err, want)
	}
}

func returning(content string) func() ([]byte, error) {
	return func() ([]byte, error) { return []byte(content), nil }
}
