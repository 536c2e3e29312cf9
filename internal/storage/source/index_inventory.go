package source

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage/source/hub"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/glob"
	"github.com/shardfeed/shardfeed/internal/storage/source/web"
)

// Inventory is the list of data files that is stored in an index. Its slices are parallel, with one element per file.
type Inventory struct {
	Base     string   `json:"base"`               // the directory that contains the data
	Relative string   `json:"relative,omitempty"` // the path from the index to Base, if both were local
	Commit   string   `json:"commit,omitempty"`   // the commit, for data on the Hugging Face Hub
	Names    []string `json:"names"`              // paths relative to Base, without ".."
	Sizes    []int64  `json:"sizes"`              // in bytes
	Versions []string `json:"versions"`           // ETag, Last-Modified, or modification time in nanoseconds
	// Depths holds the number of path elements in each name that follow the directory specified by the user. It is 0
	// for a file that the user specified directly.
	Depths []int `json:"depths"`
	// For local files, Sums holds the CRC-32C of the whole file, and Tails holds the CRC-32C of its last 4,096 bytes.
	Sums  []uint32 `json:"crc32c,omitempty"`
	Tails []uint32 `json:"tail_crc32c,omitempty"`
	// NumSiblings is the number of companion files, such as Megatron's .idx files, at the end of the lists.
	NumSiblings int `json:"beside,omitempty"`
}

// NewInventory returns the inventory of files for an index that will be stored in the local directory dir. The caller
// must fill in the checksums.
func NewInventory(files []File, dir string) (v Inventory, err error) {
	cwd, err := slashpath.Abs(".")
	if err != nil {
		return v, err
	}
	absolute := func(name string) string {
		if IsRemote(name) {
			return name
		} else if !filepath.IsAbs(name) {
			name = slashpath.Join(cwd, name)
		}
		return slashpath.Clean(name)
	}
	for i, f := range files {
		name, depth := absolute(f.Name), 0
		switch {
		case storageRoot(name) != storageRoot(files[0].Name):
			return v, fmt.Errorf("%s and %s are in different storage locations; create a separate index for each",
				files[0].Name, f.Name)
		case !IsRemote(name) && i > 0 && filepath.VolumeName(name) != filepath.VolumeName(v.Base):
			return v, fmt.Errorf("%s and %s are on different drives; create a separate index for each", files[0].Name, f.Name)
		case !utf8.ValidString(name):
			return v, fmt.Errorf("path %q is not valid UTF-8; rename the file or directory", name)
		case len(web.Selectors(f.address)) > 0 && (path.Ext(name) == "" || strings.Contains(name, "?") || i > 0 && f.Name == files[i-1].Name):
			return v, fmt.Errorf("%s: an index cannot store URL query strings; download the files and index the local copies", name)
		case f.Root != f.Name:
			depth = strings.Count(f.Below(), "/") + 1
		}
		root := ancestorPath(name, max(1, depth)) + "/"
		if i == 0 {
			v.Base, v.Commit = root, f.commit
		}
		for !strings.HasPrefix(root, v.Base) && v.Base != "/" {
			v.Base = ancestorPath(v.Base, 2) + "/"
		}
		v.Names, v.Sizes, v.Versions, v.Depths = append(v.Names, name), append(v.Sizes, f.Size), append(v.Versions, f.Tag), append(v.Depths, depth)
	}
	for i, name := range v.Names {
		v.Names[i] = strings.TrimPrefix(name, v.Base)
		if slices.ContainsFunc(strings.Split(v.Names[i], "/"), glob.IsUncleanElement) {
			return v, fmt.Errorf("cannot index file %s because its path relative to %s has an empty, \".\" or \"..\" element; "+
				"rename the file, or create an index for each directory", name, v.Base)
		}
	}
	if rel, err := slashpath.Rel(absolute(dir), v.Base); err == nil && !IsRemote(v.Base) {
		v.Relative = rel
	}
	return v, v.checkNames()
}

// HasSecret reports whether the file's URL has components that Name omits, such as a password or a signature.
func (f File) HasSecret() bool { return f.address != "" && f.address != f.Name }

// ancestorPath returns the slash-separated path name without its last n elements.
func ancestorPath(name string, n int) string {
	for range n {
		name = name[:max(0, strings.LastIndexByte(name, '/'))]
	}
	return name
}

// storageRoot returns the prefix of a URL that identifies its host, bucket or repository. It returns "" for a local
// path.
func storageRoot(name string) string {
	if !IsRemote(name) {
		return ""
	} else if root, ok := hub.Root(name); ok {
		return root
	}
	scheme, rest, _ := strings.Cut(name, "://")
	host, _, _ := strings.Cut(rest, "/")
	return scheme + "://" + host + "/"
}

// Check returns an error if the inventory is malformed.
func (v *Inventory) Check() error {
	n, sums := len(v.Names), len(v.Names)
	if IsRemote(v.Base) {
		sums = 0
	}
	switch {
	case v.NumSiblings < 0 || v.NumSiblings >= n:
		return errors.New("the index's list of data files is empty or invalid")
	case len(v.Sizes) != n || len(v.Versions) != n || len(v.Depths) != n || len(v.Sums) != sums || len(v.Tails) != sums:
		return fmt.Errorf("the index lists %d files, but its file metadata (such as sizes and checksums) is for a different number of files", n)
	case slices.Min(v.Sizes) < 0 || slices.Max(v.Sizes) > 1<<50:
		return errors.New("a file size in the index is negative or too large")
	}
	return v.checkNames()
}

// isValidBase reports whether base is a directory path or URL that ends in a slash and does not contain "/../".
// A web URL must also be free of secrets.
func isValidBase(base string) bool {
	isDir := strings.HasSuffix(base, "/") && strings.HasPrefix(base, storageRoot(base))
	if !isDir || strings.Contains(base, "/../") {
		return false
	}
	hasSecret := web.IsURL(base) && web.Name(base) != base
	return !hasSecret
}

func (v *Inventory) checkNames() error {
	if !isValidBase(v.Base) {
		return fmt.Errorf("the index has an invalid base directory %q", web.Name(v.Base))
	}
	for i, name := range v.Names {
		isInsideBase := fs.ValidPath(name) && filepath.IsLocal(name)
		hasValidDepth := v.Depths[i] >= 0 && v.Depths[i] <= strings.Count(name, "/")+1
		if !isInsideBase || !hasValidDepth {
			return fmt.Errorf("the index entry for file %q does not describe a valid path inside the dataset directory", name)
		}
	}
	return nil
}
