package hub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/glob"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// File describes a file on the Hub. Its fields correspond to those of source.File.
type File struct {
	Name, Root  string
	Size        int64
	Tag, Commit string
	Hidden      bool
}

// Listing caches the Hub's responses while a path is listed, so that all files come from the same commit. The zero
// value is ready to use.
type Listing struct {
	commits remote.Memo[repository] // pinned commits, keyed by "dataset@revision"
	dirs    remote.Memo[[]entry]    // directory contents, keyed by API URL
}

// snapshot lists the files of a dataset at a fixed commit.
type snapshot struct {
	*Hub
	repository        // its revision is a commit hash, if the server reports one
	datasetURL string // the dataset URL as the user wrote it, with a trailing slash
	listing    *Listing
}

// Find returns the files that match the URL name, whose braces must already be expanded. If nothing matches, the
// error wraps fs.ErrNotExist.
func (h *Hub) Find(ctx context.Context, l *Listing, name string) ([]File, error) {
	r, path, err := parseURL(name)
	if err != nil {
		return nil, err
	}
	pinned, err := l.commits.Get(ctx, r.id+"@"+r.revision, nil, func() (*repository, error) { return h.pinCommit(ctx, r) })
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	datasetURL := strings.TrimSuffix(strings.TrimSuffix(name, path), "/") + "/"
	files, err := snapshot{h, *pinned, datasetURL, l}.find(ctx, path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	} else if len(files) == 0 {
		return nil, remote.NoFilesError(name)
	}
	return files, nil
}

// Sibling returns the named file in the same directory and at the same commit as f.
func (h *Hub) Sibling(ctx context.Context, l *Listing, f remote.File, name string) (File, error) {
	r, file, err := parseURL(f.Name)
	if err != nil {
		return File{}, err
	}
	r.revision = f.Commit
	s := snapshot{h, r, strings.TrimSuffix(f.Name, file), l}
	file = path.Join(path.Dir(file), name)
	e, err := s.stat(ctx, file)
	if err != nil {
		return File{}, fmt.Errorf("%s: %w", s.datasetURL+file, err)
	} else if e.Type != "file" {
		return File{}, remote.NoFilesError(s.datasetURL + file)
	}
	return s.toFile(e, file), nil
}

var commitHash = lazy.Regexp(`^[0-9a-f]{40}$`)

// pinCommit resolves the branch or tag in r to a commit hash, so that a later push doesn't affect the files being
// read. If the server reports no hash, the revision is left unchanged; an invalid revision then fails when it is
// listed.
func (h *Hub) pinCommit(ctx context.Context, r repository) (*repository, error) {
	if commitHash().MatchString(r.revision) {
		return &r, nil
	}
	var info struct{ SHA string }
	if err := h.fetchInfo(ctx, r, "?expand=sha", &info); err != nil && !remote.IsRejected(err) {
		return nil, err
	}
	r.revision = cmp.Or(info.SHA, r.revision)
	return &r, nil
}

// fetchInfo fetches the metadata of the repository r, and decodes it into dst. query is appended to the request URL.
func (h *Hub) fetchInfo(ctx context.Context, r repository, query string, dst any) error {
	_, err := h.getJSON(ctx, r.apiURL("revision", "")+query, dst)
	if isUnsupportedEndpoint(err) && r.revision == "main" {
		_, err = h.getJSON(ctx, Endpoint()+"/api/datasets/"+r.id+query, dst)
	}
	return err
}

// isUnsupportedEndpoint reports whether err suggests that a mirror does not implement the requested API endpoint.
// Errors with an error code don't count, since they come from the Hub's API itself.
func isUnsupportedEndpoint(err error) bool {
	r, ok := errors.AsType[*remote.StatusError](err)
	return ok && r.Code == "" && slices.Contains([]int{http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotImplemented}, r.Status)
}

// find returns the files that match path, which may be a file, a directory or a glob pattern.
func (s snapshot) find(ctx context.Context, path string) ([]File, error) {
	p := glob.Pattern{Base: path}
	if path != "" && (!strings.HasSuffix(path, "/") || glob.IsPattern(path)) {
		switch e, err := s.stat(ctx, strings.TrimSuffix(path, "/")); {
		case e.Type == "file":
			return []File{s.toFile(e, e.Path)}, nil
		case e.Type != "":
			p.Base = e.Path + "/"
		case glob.IsPattern(path) && (err == nil || remote.IsRejected(err)):
			if p, err = glob.Parse(path); err != nil {
				return nil, err
			}
		default:
			return nil, err
		}
	}
	return s.list(ctx, p)
}

// stat returns the entry for the path name, or the zero entry if it does not exist. It uses the cached listing of the
// parent directory, so that looking up many files takes few requests.
func (s snapshot) stat(ctx context.Context, name string) (entry, error) {
	dir, _ := path.Split(name)
	all, err := s.readDir(ctx, dir)
	if i, ok := slices.BinarySearchFunc(all, entry{Path: name}, byPath); ok {
		return all[i], nil
	} else if isCutOff(all) && i == len(all)-1 {
		return entry{}, errCutOff
	}
	return entry{}, err
}

// list returns the files that match p.
func (s snapshot) list(ctx context.Context, p glob.Pattern) (files []File, err error) {
	var all []entry
	if len(p.Elems) == 1 {
		all, err = s.readDir(ctx, p.Base)
	} else {
		all, err = s.listTree(ctx, p.Base, true)
	}
	if isCutOff(all) {
		return nil, errCutOff
	}
	for _, e := range all {
		rel, inside := strings.CutPrefix(e.Path, p.Base)
		if !inside {
			continue
		}
		isUnlistedDir := e.Type == "directory" && len(p.Elems) == 1 // the listing above was not recursive
		if e.Type == "file" && (p.Selects(rel) || p.Hides(rel)) {
			f := s.toFile(e, p.Root(rel))
			f.Hidden = p.Hides(rel)
			files = append(files, f)
		} else if isUnlistedDir && (p.MaySelectUnder(rel) || p.Hides(rel+"/")) {
			nested, err := s.list(ctx, glob.Pattern{Base: e.Path + "/"})
			if err != nil {
				return nil, err
			}
			hidden := p.Hides(rel + "/")
			for _, f := range nested {
				f.Hidden = f.Hidden || hidden
				files = append(files, f)
			}
		}
	}
	return files, err
}

// readDir returns the entries of dir, sorted by path. The result is cached.
func (s snapshot) readDir(ctx context.Context, dir string) ([]entry, error) {
	all, err := s.listing.dirs.Get(ctx, s.apiURL("tree", dir), nil, func() (*[]entry, error) {
		all, err := s.listTree(ctx, dir, false)
		slices.SortFunc(all, byPath)
		return &all, err
	})
	if err != nil {
		return nil, err
	}
	return *all, nil
}

// listTree fetches all entries of dir from the Hub's paginated tree API. dir must be "" or end in a slash.
func (s snapshot) listTree(ctx context.Context, dir string, recursive bool) (all []entry, err error) {
	next := s.apiURL("tree", strings.TrimSuffix(dir, "/"))
	if recursive {
		next += "?recursive=true"
	}
	progress := remote.NewPageTracker()
	for first := true; next != ""; first = false {
		var page []listedEntry
		next, err = s.getJSON(ctx, next, &page)
		switch {
		case first && isUnsupportedEndpoint(err):
			return s.listFromInfo(ctx, dir, recursive, err)
		case first && err != nil:
			return nil, err
		case err != nil:
			return nil, remote.MaskNotExist(fmt.Errorf("failed to fetch the next page of the file listing: %w", err))
		case page == nil || slices.ContainsFunc(page, listedEntry.isMalformed):
			return nil, fault.MarkUnreadable(remote.InvalidListingError("HF_ENDPOINT"))
		}
		for _, e := range page {
			if e.Size != nil {
				e.entry.Size = *e.Size
			}
			if progress.Add(e.Path, e.Type != "file") {
				all = append(all, e.entry)
			}
		}
		if err := progress.EndPage(next); err != nil {
			return nil, fault.MarkUnreadable(err)
		}
	}
	return all, nil
}

// listedEntry is an entry as decoded from an API response. Size is a pointer, to distinguish a missing size from 0.
type listedEntry struct {
	entry
	Size *int64 `json:"size"`
}

func (e listedEntry) isMalformed() bool {
	return e.Path == "" || e.Type == "" || e.Type == "file" && e.Size == nil
}

// MaxSiblings is the file count at which the official Hub client stops trusting the "siblings" file list in a
// dataset's metadata to be complete.
const MaxSiblings = 50_000

// cutOff is the type of an entry that ends a directory whose remaining entries are unknown. The files before it can
// still be looked up by name.
const cutOff = "cut off"

func isCutOff(all []entry) bool { return len(all) > 0 && all[len(all)-1].Type == cutOff }

var errCutOff = errors.New("the listing may be incomplete, because the Hugging Face mirror cannot list all files of a large dataset; " +
	"set HF_ENDPOINT to a different server, or list the files in braces")

// listFromInfo lists dir using the "siblings" file list in the dataset's metadata. It is the fallback for mirrors
// without the tree API. If that list is unavailable too, it returns treeErr.
func (s snapshot) listFromInfo(ctx context.Context, dir string, recursive bool, treeErr error) (all []entry, err error) {
	type sibling struct {
		RFilename, BlobID string
		Size              *int64
		LFS               struct{ SHA256 string }
	}
	var info struct{ Siblings []sibling }
	if err := s.fetchInfo(ctx, s.repository, "?blobs=true", &info); errors.Is(err, fs.ErrNotExist) {
		return nil, treeErr
	} else if err != nil {
		return nil, err
	}
	if n := len(info.Siblings); n >= MaxSiblings {
		// A sorted list that continues after dir contains all of it.
		last := info.Siblings[n-1].RFilename
		isSorted := slices.IsSortedFunc(info.Siblings, func(a, b sibling) int { return cmp.Compare(a.RFilename, b.RFilename) })
		if continuesAfterDir := last > dir && !strings.HasPrefix(last, dir); !isSorted || !continuesAfterDir {
			all = append(all, entry{Type: cutOff, Path: dir + "\xff"})
		}
	}
	for _, f := range info.Siblings {
		rel, inside := strings.CutPrefix(f.RFilename, dir)
		switch first, _, deeper := strings.Cut(rel, "/"); {
		case !inside:
		case f.Size == nil:
			return nil, treeErr
		case deeper && !recursive:
			all = append(all, entry{Type: "directory", Path: dir + first})
		default:
			all = append(all, entry{Type: "file", Path: f.RFilename, Size: *f.Size, ID: cmp.Or(f.LFS.SHA256, f.BlobID)})
		}
	}
	slices.SortFunc(all, byPath)
	return slices.Compact(all), nil
}

// entry describes a file or directory in a Hub repository.
type entry struct {
	Type string `json:"type"`
	Path string `json:"path"`
	Size int64  `json:"size"`
	ID   string `json:"oid"`
	LFS  struct {
		ID string `json:"oid"` // SHA-256 of the content, for a file stored in Git LFS
	} `json:"lfs"`
}

func byPath(a, b entry) int { return cmp.Compare(a.Path, b.Path) }

// toFile converts e to a File. root is the value for File.Root, relative to the repository.
func (s snapshot) toFile(e entry, root string) File {
	tag := cmp.Or(e.LFS.ID, e.ID, "@"+s.revision)
	return File{Name: s.datasetURL + e.Path, Size: e.Size, Tag: tag, Root: strings.TrimSuffix(s.datasetURL+root, "/"), Commit: s.revision}
}
