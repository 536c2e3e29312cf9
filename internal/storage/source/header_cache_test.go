package source

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	storage "github.com/shardfeed/shardfeed/internal/files/disk"
)

func TestCachedMetadataIsInvalidatedWhenFileChanges(t *testing.T) {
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
			// Each call uses a new context, to simulate a restart of the program.
			remember := func(r request, content string) string {
				got, err := CachedMetadata(With(t.Context(), cache, nil), r.what, r.name, storage.Mount{}, r.version, stubReadFunc(content))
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

func TestMetadataIsNotPersistedIfModTimeIsUnreliable(t *testing.T) {
	folder := t.TempDir()
	ofFolder := time.Unix(1.7e9, 500) // Windows stores multiples of 100 ns
	if err := os.Chtimes(folder, ofFolder, ofFolder); err != nil {
		t.Fatal(err)
	}
	fuse := storage.Mount{Remote: true, FUSE: true}
	rclone := storage.Mount{Remote: true, FUSE: true, MayHideTimes: true}
	for _, c := range []struct {
		name     string
		mount    storage.Mount
		modified time.Time
		want     string
	}{
		{"rclone's default", rclone, time.Unix(946684800, 0), "new"},
		{"the epoch", fuse, time.Unix(0, 0), "new"},
		{"that of the folder on rclone", rclone, ofFolder, "new"},
		{"that of the folder elsewhere", fuse, ofFolder, "old"},
		{"a real time", rclone, ofFolder.Add(time.Second), "old"},
		{"the epoch on NFS", storage.Mount{Remote: true}, time.Unix(0, 0), "old"},
	} {
		t.Run(c.name, func(t *testing.T) {
			remember := func(ctx context.Context, content string) string {
				got, err := CachedMetadata(ctx, "head", folder+"/a", c.mount, storage.Version{Modified: c.modified.UnixNano()}, stubReadFunc(content))
				if err != nil {
					t.Fatal(err)
				}
				return string(got)
			}
			cache := t.TempDir()
			firstRun := With(t.Context(), cache, nil)
			remember(firstRun, "old")
			if got := remember(firstRun, "new"); got != "old" {
				t.Error("one run has read the file twice")
			}
			if got := remember(With(t.Context(), cache, nil), "new"); got != c.want {
				t.Errorf("the next run got the %s bytes, want the %s ones", got, c.want)
			}
		})
	}
}

func TestTrimCacheEvictsCachedMetadata(t *testing.T) {
	header := strings.Repeat("x", 100_000)
	for limit, want := range map[int64]string{1_000_000: header, 50_000: "read again"} {
		cache := t.TempDir()
		ctx := With(t.Context(), cache, nil)
		checkCachedMetadata(ctx, t, header, header)
		TrimCache(ctx, limit)
		checkCachedMetadata(With(t.Context(), cache, nil), t, "read again", want)
	}
}

func TestFailedMetadataReadIsNotCached(t *testing.T) {
	ctx := With(t.Context(), t.TempDir(), nil)
	failure := errors.New("the mount is down")
	_, err := CachedMetadata(ctx, "head", "/mount/a", storage.Mount{}, storage.Version{}, func() ([]byte, error) { return []byte("partial"), failure })
	if !errors.Is(err, failure) {
		t.Fatalf("got the error %v, want %v", err, failure)
	}
	checkCachedMetadata(ctx, t, "whole", "whole")
}

func TestMetadataIsCachedInMemoryIfCacheIsUnwritable(t *testing.T) {
	notAFolder := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(notAFolder, nil, 0o666); err != nil {
		t.Fatal(err)
	}
	ctx := With(t.Context(), notAFolder, nil)
	checkCachedMetadata(ctx, t, "old", "old")
	checkCachedMetadata(ctx, t, "new", "old")
	Release(ctx)
	checkCachedMetadata(ctx, t, "new", "new")
}

// checkCachedMetadata checks that CachedMetadata returns want. It always requests the same file, and supplies content
// on a cache miss.
func checkCachedMetadata(ctx context.Context, t *testing.T, content, want string) {
	t.Helper()
	got, err := CachedMetadata(ctx, "head", "/mount/a", storage.Mount{}, storage.Version{}, stubReadFunc(content))
	if err != nil || string(got) != want {
		t.Errorf("got %q and the error %v, want %q", got, err, want)
	}
}

func stubReadFunc(content string) func() ([]byte, error) {
	return func() ([]byte, error) { return []byte(content), nil }
}
