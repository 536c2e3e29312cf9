package source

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
)

// snapshot lists the files of a data set at one commit.
type snapshot struct {
	*hub
	repository        // with the commit as its revision, if the server names it
	set        string // the URL of the data set as the user wrote it, with a slash
	listing    *listing
}

func (h *hub) find(ctx context.Context, l *listing, name string) ([]File, error) {
	r, path, err := parseHub(name)
	if err != nil {
		return nil, err
	}
	pinned, err := l.commits.get(ctx, r.id+"@"+r.revision, nil, func() (*repository, error) { return h.pin(ctx, r) })
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	set := strings.TrimSuffix(strings.TrimSuffix(name, path), "/") + "/"
	files, err := snapshot{h, *pinned, set, l}.files(ctx, path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	} else if len(files) == 0 {
		return nil, none(name)
	}
	return files, nil
}

func (h *hub) beside(ctx context.Context, f File, name string) (File, error) {
	r, file, err := parseHub(f.Name)
	if err != nil {
		return File{}, err
	}
	r.revision = f.commit
	s := snapshot{h, r, strings.TrimSuffix(f.Name, file), f.listing}
	file = path.Join(path.Dir(file), name)
	e, err := s.stat(ctx, file)
	if err != nil {
		return File{}, fmt.Errorf("%s: %w", s.set+file, err)
	} else if e.Type != "file" {
		return File{}, none(s.set + file)
	}
	return s.describe(e, file), nil
}

var commitHash = lazy.Regexp(`^[0-9a-f]{40}$`)

// pin replaces a branch or tag by its commit, so that a push doesn't change what is read. The
// revision stays if the server doesn't say: listing the files then shows if it exists.
func (h *hub) pin(ctx context.Context, r repository) (*repository, error) {
	if commitHash().MatchString(r.revision) {
		return &r, nil
	}
	var info struct{ SHA string }
	if err := h.info(ctx, r, "?expand=sha", &info); err != nil && !rejected(err) {
		return nil, err
	}
	r.revision = cmp.Or(info.SHA, r.revision)
	return &r, nil
}

// info decodes the description of a data set.
func (h *hub) info(ctx context.Context, r repository, query string, into any) error {
	_, err := h.ask(ctx, r.api("revision", "")+query, into)
	if lacking(err) && r.revision == "main" {
		_, err = h.ask(ctx, endpoint()+"/api/datasets/"+r.id+query, into)
	}
	return err
}

// lacking reports whether a mirror may not have an endpoint. The Hub's own errors have a code.
func lacking(err error) bool {
	r, ok := errors.AsType[*refusal](err)
	return ok && r.code == "" && slices.Contains([]int{http.StatusNotFound, http.StatusMethodNotAllowed, http.StatusNotImplemented}, r.status)
}

// files returns the files that a file, a directory or a pattern stands for.
func (s snapshot) files(ctx context.Context, path string) ([]File, error) {
	p := pattern{base: path}
	if path != "" && (!strings.HasSuffix(path, "/") || isPattern(path)) {
		switch e, err := s.stat(ctx, strings.TrimSuffix(path, "/")); {
		case e.Type == "file":
			return []File{s.describe(e, e.Path)}, nil
		case e.Type != "":
			p.base = e.Path + "/"
		case isPattern(path) && (err == nil || rejected(err)):
			if p, err = parsePattern(path); err != nil {
				return nil, err
			}
		default:
			return nil, err
		}
	}
	return s.list(ctx, p)
}

// stat returns the entry of a path, or the zero entry. It lists the directory, so that many
// names cost few requests.
func (s snapshot) stat(ctx context.Context, name string) (entry, error) {
	dir, _ := path.Split(name)
	all, err := s.children(ctx, dir)
	if i, ok := slices.BinarySearchFunc(all, entry{Path: name}, byPath); ok {
		return all[i], nil
	}
	return entry{}, err
}

// list lists the files that p selects.
func (s snapshot) list(ctx context.Context, p pattern) (files []File, err error) {
	var all []entry
	if len(p.elems) == 1 {
		all, err = s.children(ctx, p.base)
	} else {
		all, err = s.tree(ctx, p.base, true)
	}
	for _, e := range all {
		rel, inside := strings.CutPrefix(e.Path, p.base)
		if inside && e.Type == "file" && (p.selects(rel) || p.hides(rel)) {
			files = append(files, hiddenIf(p.hides(rel), s.describe(e, p.root(rel)))...)
		} else if inside && e.Type == "directory" && len(p.elems) == 1 && (p.reaches(rel) || p.hides(rel+"/")) {
			below, err := s.list(ctx, pattern{base: e.Path + "/"})
			if err != nil {
				return nil, err
			}
			files = append(files, hiddenIf(p.hides(rel+"/"), below...)...)
		}
	}
	return files, err
}

// children returns the entries of a directory, sorted by path. It asks the server once.
func (s snapshot) children(ctx context.Context, dir string) ([]entry, error) {
	all, err := s.listing.dirs.get(ctx, s.api("tree", dir), nil, func() (*[]entry, error) {
		all, err := s.tree(ctx, dir, false)
		slices.SortFunc(all, byPath)
		return &all, err
	})
	if err != nil {
		return nil, err
	}
	return *all, nil
}

// tree returns the entries in a directory, which is "" or ends in a slash.
func (s snapshot) tree(ctx context.Context, dir string, recursive bool) (all []entry, err error) {
	next := s.api("tree", strings.TrimSuffix(dir, "/"))
	if recursive {
		next += "?recursive=true"
	}
	progress := newPaging()
	for first := true; next != ""; first = false {
		var page []listedEntry
		next, err = s.ask(ctx, next, &page)
		switch {
		case first && lacking(err):
			return s.siblings(ctx, dir, recursive, err)
		case first && err != nil:
			return nil, err
		case err != nil:
			return nil, notMissing(fmt.Errorf("a later page of the listing: %w", err))
		case page == nil || slices.ContainsFunc(page, listedEntry.malformed):
			return nil, fault.MarkUnreadable(noListing("HF_ENDPOINT"))
		}
		for _, e := range page {
			if e.Size != nil {
				e.entry.Size = *e.Size
			}
			if progress.add(e.Path, e.Type != "file") {
				all = append(all, e.entry)
			}
		}
		if err := progress.turn(next); err != nil {
			return nil, fault.MarkUnreadable(err)
		}
	}
	return all, nil
}

// listedEntry is an entry in an answer, where a missing size differs from 0.
type listedEntry struct {
	entry
	Size *int64 `json:"size"`
}

func (e listedEntry) malformed() bool {
	return e.Path == "" || e.Type == "" || e.Type == "file" && e.Size == nil
}

// maxSiblings is the number of files from which the Hub's own client doubts that a description has all.
const maxSiblings = 50_000

// siblings is tree for a mirror that only lists files in the description of a data set. If it
// doesn't do that either, siblings returns noTree.
func (s snapshot) siblings(ctx context.Context, dir string, recursive bool, noTree error) (all []entry, err error) {
	var info struct {
		Siblings []struct {
			RFilename, BlobID string
			Size              *int64
			LFS               struct{ SHA256 string }
		}
	}
	if err := s.info(ctx, s.repository, "?blobs=true", &info); errors.Is(err, fs.ErrNotExist) {
		return nil, noTree
	} else if err != nil {
		return nil, err
	}
	if len(info.Siblings) >= maxSiblings {
		warnf(ctx, "the listing of %s may be incomplete, since the mirror has no pages for so many files: check the number of rows, or set HF_ENDPOINT to another server", s.set)
	}
	for _, f := range info.Siblings {
		rel, inside := strings.CutPrefix(f.RFilename, dir)
		switch first, _, deeper := strings.Cut(rel, "/"); {
		case !inside:
		case f.Size == nil:
			return nil, noTree
		case deeper && !recursive:
			all = append(all, entry{Type: "directory", Path: dir + first})
		default:
			all = append(all, entry{Type: "file", Path: f.RFilename, Size: *f.Size, ID: cmp.Or(f.LFS.SHA256, f.BlobID)})
		}
	}
	slices.SortFunc(all, byPath)
	return slices.Compact(all), nil
}

// entry is a file or a directory as the Hub describes it.
type entry struct {
	Type string `json:"type"`
	Path string `json:"path"`
	Size int64  `json:"size"`
	ID   string `json:"oid"`
	LFS  struct {
		ID string `json:"oid"` // the SHA-256 of a large file
	} `json:"lfs"`
}

func byPath(a, b entry) int { return cmp.Compare(a.Path, b.Path) }

// describe returns the file of an entry. root is the path of File.Root in the data set.
func (s snapshot) describe(e entry, root string) File {
	tag := cmp.Or(e.LFS.ID, e.ID, "@"+s.revision)
	return File{Name: s.set + e.Path, Size: e.Size, Tag: tag, Root: strings.TrimSuffix(s.set+root, "/"), commit: s.revision}
}

var partialSplit = lazy.Regexp(`^hf://.*@.*parquet/(.*/)?partial(-[^/]+)?/`)

// warnPartial warns of the splits that the Hub has converted only in part. The files are sorted.
func warnPartial(ctx context.Context, files []File) {
	last := ""
	for _, f := range files {
		if dir := partialSplit().FindString(f.Name); dir != "" && dir != last {
			last = dir
			warnf(ctx, "%s is partial: the Hub converts only the first 5 GB of a large split to Parquet: open the data set without this revision to read all rows", dir)
		}
	}
}
