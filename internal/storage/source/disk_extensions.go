package source

import (
	"context"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shardfeed/shardfeed/internal/files/inflight"
)

// lookupsBeforeListing is the number of companion files that are looked up individually in a directory that the
// dataset has not listed. It keeps a dataset of a few files from listing a directory that may be huge.
const lookupsBeforeListing = 32

// dirExtensions records which file name extensions occur in one directory of a network mount. Extensions take much
// less memory than whole names, and can be compared without knowing how the server normalizes Unicode. Files that are
// created later are unknown until the directory is listed again.
type dirExtensions struct {
	present  atomic.Pointer[map[string]bool] // nil until the directory has been listed
	lookups  atomic.Int64                    // calls to LacksCompanion while present was nil
	listOnce sync.Once
}

// LacksCompanion reports whether the directory of f is known to contain no file with the given name. If it returns
// false, the caller must look the file up.
//
// On a network mount, looking up a missing file costs a round trip, and FUSE may send the lookups in a directory one
// at a time. LacksCompanion therefore answers from the listing that found f. If the files were named individually, it
// lists the directory once, after lookupsBeforeListing calls. It returns false for URLs, for files on a local disk,
// and for files that come from an index.
func LacksCompanion(ctx context.Context, f File, name string) bool {
	if f.indexed != nil || IsRemote(f.Name) {
		return false
	}
	if name != filepath.Base(name) { // the companion is in another directory
		return false
	}
	dir, _ := filepath.Split(f.Name)
	d := sessionOf(ctx).extensionsIn(dir)
	if d.present.Load() == nil && d.lookups.Add(1) > lookupsBeforeListing {
		d.listOnce.Do(func() {
			if MountOf(ctx, f.Name).Remote {
				d.listDirOf(ctx, f)
			}
		})
	}
	if present := d.present.Load(); present != nil {
		for extension := range extensionsOf(name) {
			if !(*present)[extension] {
				return true
			}
		}
	}
	return false
}

// extensionsIn returns the record for dir, which is a directory as filepath.Split returns it.
func (s *session) extensionsIn(dir string) *dirExtensions {
	d, _ := s.extensions.LoadOrStore(dir, new(dirExtensions))
	return d.(*dirExtensions)
}

// listDirOf records the extensions in the directory of f. It records nothing if the listing fails or omits f, because
// some mounts allow reading files but not listing them.
func (d *dirExtensions) listDirOf(ctx context.Context, f File) {
	path, base := filepath.Split(f.Name)
	var names []string
	err := inflight.FromContext(ctx).Do(ctx, f.Name, 0, func() error {
		dir, err := os.Open(path + ".")
		if err != nil {
			return err
		}
		defer dir.Close()
		names, err = dir.Readdirnames(0)
		return err
	})
	if err == nil && slices.Contains(names, base) {
		d.record(names)
	}
}

// record stores the extensions in names, which must be all the entries of the directory.
func (d *dirExtensions) record(names []string) {
	present := map[string]bool{}
	for _, name := range names {
		for extension := range extensionsOf(name) {
			present[extension] = true
		}
	}
	d.present.Store(&present)
}

// extensionsOf yields the extensions of name that consist of ASCII letters, such as "idx" and "gz" for
// "train.007.IDX.gz". They are in lower case, because the file system may ignore case.
func extensionsOf(name string) iter.Seq[string] {
	isNotLetter := func(r rune) bool { return r < 'a' || r > 'z' }
	return func(yield func(string) bool) {
		_, extensions, _ := strings.Cut(name, ".")
		for extension := range strings.SplitSeq(strings.ToLower(extensions), ".") {
			isWord := extension != "" && !strings.ContainsFunc(extension, isNotLetter)
			if isWord && !yield(extension) {
				return
			}
		}
	}
}
