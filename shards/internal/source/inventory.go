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

	"github.com/shardfeed/shardfeed/shards/internal/source/hub"
	"github.com/shardfeed/shardfeed/shards/internal/source/internal/glob"
	"github.com/shardfeed/shardfeed/shards/internal/source/web"
)

// Inventory lists the files of an index. It is a stored format. Each list has an element for each file.
type Inventory struct {
	Base     string   `json:"base"`               // the directory of the data
	Relative string   `json:"relative,omitempty"` // the path from the index to Base, if both were local
	Commit   string   `json:"commit,omitempty"`   // the commit on the Hub
	Names    []string `json:"names"`              // paths below Base, without ".."
	Sizes    []int64  `json:"sizes"`              // in bytes
	Versions []string `json:"versions"`           // ETag, Last-Modified, or modification time in nanoseconds
	// Depths says how many elements of a name are below the directory that the user named. It is 0 if
	// the user named the file.
	Depths []int `json:"depths"`
	// For local files, Sums has the CRC-32C of all bytes, and Tails the CRC-32C of the last 4,096.
	Sums  []uint32 `json:"crc32c,omitempty"`
	Tails []uint32 `json:"tail_crc32c,omitempty"`
	// Beside says how many of the last files were found beside others, such as Megatron's .idx files.
	Beside int `json:"beside,omitempty"`
}

// NewInventory lists files for an index in the local directory dir. The caller adds the checksums.
func NewInventory(files []File, dir string) (v Inventory, err error) {
	cwd, err := filepath.Abs(".")
	if err != nil {
		return v, err
	}
	absolute := func(name string) string {
		if IsRemote(name) {
			return name
		} else if !filepath.IsAbs(name) {
			name = filepath.Join(cwd, name)
		}
		return filepath.ToSlash(filepath.Clean(name))
	}
	for i, f := range files {
		name, depth := absolute(f.Name), 0
		switch {
		case storeOf(name) != storeOf(files[0].Name):
			return v, fmt.Errorf("%s and %s are in different storage locations; create a separate index for each",
				files[0].Name, f.Name)
		case !utf8.ValidString(name):
			return v, fmt.Errorf("path %q is not valid UTF-8; rename the file or directory", name)
		case len(web.Selectors(f.address)) > 0 && (path.Ext(name) == "" || strings.Contains(name, "?") || i > 0 && f.Name == files[i-1].Name):
			return v, fmt.Errorf("%s: an index cannot store URL query strings; download the files and index the local copies", name)
		case f.Root != f.Name:
			depth = strings.Count(filepath.ToSlash(f.Below()), "/") + 1
		}
		root := above(name, max(1, depth)) + "/"
		if i == 0 {
			v.Base, v.Commit = root, f.commit
		}
		for !strings.HasPrefix(root, v.Base) && v.Base != "/" {
			v.Base = above(v.Base, 2) + "/"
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
	if rel, err := filepath.Rel(absolute(dir), v.Base); err == nil && !IsRemote(v.Base) {
		v.Relative = filepath.ToSlash(rel)
	}
	return v, v.checkNames()
}

// HasSecret reports whether the URL of the file has more than its name.
func (f File) HasSecret() bool { return f.address != "" && f.address != f.Name }

// above returns a name without its last n elements.
func above(name string, n int) string {
	for range n {
		name = name[:max(0, strings.LastIndexByte(name, '/'))]
	}
	return name
}

// storeOf returns the start of a URL that names its host, bucket or repository, or "" for a path.
func storeOf(name string) string {
	if !IsRemote(name) {
		return ""
	} else if root, ok := hub.Root(name); ok {
		return root
	}
	scheme, rest, _ := strings.Cut(name, "://")
	host, _, _ := strings.Cut(rest, "/")
	return scheme + "://" + host + "/"
}

// Check fails if the inventory is malformed.
func (v *Inventory) Check() error {
	n, sums := len(v.Names), len(v.Names)
	if IsRemote(v.Base) {
		sums = 0
	}
	switch {
	case v.Beside < 0 || v.Beside >= n:
		return errors.New("the index's list of data files is empty or invalid")
	case len(v.Sizes) != n || len(v.Versions) != n || len(v.Depths) != n || len(v.Sums) != sums || len(v.Tails) != sums:
		return fmt.Errorf("the index lists %d files, but its file metadata (such as sizes and checksums) is for a different number of files", n)
	case slices.Min(v.Sizes) < 0 || slices.Max(v.Sizes) > 1<<50:
		return errors.New("a file size in the index is negative or too large")
	}
	return v.checkNames()
}

func (v *Inventory) checkNames() error {
	if !strings.HasSuffix(v.Base, "/") || !strings.HasPrefix(v.Base, storeOf(v.Base)) || strings.Contains(v.Base, "/../") || web.IsURL(v.Base) && web.Name(v.Base) != v.Base {
		return fmt.Errorf("the index has an invalid base directory %q", web.Name(v.Base))
	}
	for i, name := range v.Names {
		if !fs.ValidPath(name) || !filepath.IsLocal(name) || v.Depths[i] < 0 || v.Depths[i] > strings.Count(name, "/")+1 {
			return fmt.Errorf("the index entry for file %q does not describe a valid path inside the dataset directory", name)
		}
	}
	return nil
}
