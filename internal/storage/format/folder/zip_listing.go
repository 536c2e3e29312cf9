package folder

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/gob"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// An Archive is the listing of a zip archive.
type Archive struct {
	File *format.File
	// Members lists the files that unpacking would create, including hidden ones, sorted by path. Symbolic links are
	// replaced by the files that they lead to.
	Members []Member
	// BrokenLinks lists the paths of the links whose targets are not in the archive.
	BrokenLinks []string

	records []zipRecord
}

// A Member is a file in a zip archive.
type Member struct {
	Path string // the path inside the archive, in UTF-8
	*zipRecord
}

// A zipRecord describes a file or link in the directory of a zip archive. Its fields are exported for the cache.
type zipRecord struct {
	Index       int    // the position in the zip directory
	RawName     string // the name's bytes, as they are stored
	Name        string // the decoded and cleaned name
	HasCodePage bool   // whether RawName is in an unknown code page, so that Name may be garbled
	Size        int64
	Checksum    uint32 // the CRC-32 of the contents
	IsLink      bool
	Target      string // a link's contents
}

// ListArchives lists the zip archives in files. The listing of a remote archive is cached for offline use.
func ListArchives(ctx context.Context, files []source.File) ([]*Archive, error) {
	archives := make([]*Archive, len(files))
	return archives, inflight.FromContext(ctx).For(ctx, len(files), parallel.Requests, func(ctx context.Context, i int) (err error) {
		a := &Archive{File: &format.File{File: files[i]}}
		if a.records, err = loadZipRecords(source.WithPeeking(ctx), a.File); err != nil {
			return err
		}
		archives[i] = a
		return a.listMembers()
	})
}

func loadZipRecords(ctx context.Context, in *format.File) (records []zipRecord, err error) {
	if !source.IsRemote(in.Name) {
		return readZipRecords(ctx, in)
	}
	key := in.File
	key.Name += "#members" // the plain name is the cache key for the file's first bytes
	encoded, err := source.Head(ctx, key, func() ([]byte, error) {
		records, err := readZipRecords(ctx, in)
		if err != nil {
			return nil, err
		}
		var encoded bytes.Buffer
		err = gob.NewEncoder(&encoded).Encode(records)
		return encoded.Bytes(), err
	})
	if err == nil && gob.NewDecoder(bytes.NewReader(encoded)).Decode(&records) != nil { // the cache is damaged
		return readZipRecords(ctx, in)
	}
	return records, err
}

// readZipRecords returns the files and links in an archive's directory, in their stored order.
func readZipRecords(ctx context.Context, in *format.File) ([]zipRecord, error) {
	z, err := in.OpenZip(ctx)
	if err != nil {
		return nil, err
	}
	defer z.Close()
	records, usesBackslashes := make([]zipRecord, 0, len(z.File)), separatesWithBackslashes(z.File)
	for i, entry := range z.File {
		name, isGuess := decodeZipName(&entry.FileHeader, usesBackslashes)
		r := zipRecord{Index: i, RawName: entry.Name, Name: cleanZipPath(name), HasCodePage: isGuess, Checksum: entry.CRC32}
		r.Size, r.IsLink = int64(min(entry.UncompressedSize64, format.MaxBlockBytes+1)), entry.Mode().Type() == fs.ModeSymlink
		isDir := strings.HasSuffix(name, "/") || r.Name == ""
		if isDir || !r.IsLink && !entry.Mode().IsRegular() {
			continue
		}
		if r.IsLink {
			if r.Target, err = readLinkTarget(entry); err != nil {
				return nil, in.Err(fmt.Errorf("link %s: %w", r.Name, err))
			}
		}
		records = append(records, r)
	}
	return records, nil
}

// Limits on symbolic links, so that a small archive cannot exhaust memory. The first two are those of Linux.
const (
	maxLinkBytes     = 4096
	maxLinkHops      = 40
	maxLinkedMembers = 1 << 22
)

func readLinkTarget(entry *zip.File) (string, error) {
	if entry.UncompressedSize64 > maxLinkBytes {
		return "", nil // such a link is broken
	}
	target := make([]byte, entry.UncompressedSize64)
	err := readZipEntry(entry, target)
	return string(target), err
}

// listMembers sets a.Members and a.BrokenLinks from a.records.
func (a *Archive) listMembers() error {
	entries := make(zipTree, len(a.records))
	for i := range a.records {
		entries[i] = Member{a.records[i].Name, &a.records[i]}
	}
	entries = sortMembers(entries)
	if !slices.ContainsFunc(entries, func(m Member) bool { return m.IsLink }) {
		a.Members = entries
		return nil
	}
	budget := len(entries) + maxLinkedMembers
	// add lists the directory dir under the path as. links contains the paths of the links that have led to it.
	var add func(dir, as string, links []string)
	add = func(dir, as string, links []string) {
		for _, m := range entries.below(dir) {
			if budget--; budget < 0 {
				return
			}
			name := as + m.Path[len(dir):]
			target, ok := entries.resolve(m)
			if file := entries.find(target); ok && file != nil {
				a.Members = append(a.Members, Member{name, file})
				continue
			}
			target = strings.TrimPrefix(target+"/", "/")
			links := append(slices.Clip(links), m.Path)
			switch isCycle := slices.ContainsFunc(links, func(link string) bool { return strings.HasPrefix(link, target) }); {
			case !ok || len(entries.below(target)) == 0 || len(name) > maxLinkBytes:
				a.BrokenLinks = append(a.BrokenLinks, name)
			case !isCycle: // a directory's listing skips cycles too
				add(target, name+"/", links)
			}
		}
	}
	if add("", "", nil); budget < 0 {
		return fmt.Errorf("%s: the symbolic links in the archive lead to more than %d files; unzip it, and open the directory", a.File.Name, maxLinkedMembers)
	}
	a.Members = sortMembers(a.Members)
	return nil
}

// sortMembers sorts members by path, in place. If several have the same path, the last one wins.
func sortMembers(members []Member) []Member {
	slices.Reverse(members)
	slices.SortStableFunc(members, func(a, b Member) int { return strings.Compare(a.Path, b.Path) })
	return slices.CompactFunc(members, func(a, b Member) bool { return a.Path == b.Path })
}

// A zipTree contains the files and links of an archive, sorted by path.
type zipTree []Member

func (t zipTree) search(name string) (int, bool) {
	return slices.BinarySearchFunc(t, name, func(m Member, name string) int { return strings.Compare(m.Path, name) })
}

// find returns the file or link at the path name, or nil if there is none.
func (t zipTree) find(name string) *zipRecord {
	if i, ok := t.search(name); ok {
		return t[i].zipRecord
	}
	return nil
}

// below returns the entries in the directory dir, which is empty or ends in a slash, and in its subdirectories.
func (t zipTree) below(dir string) zipTree {
	if dir == "" {
		return t
	}
	first, _ := t.search(dir)
	end, _ := t.search(dir[:len(dir)-1] + "0") // the character after the slash
	return t[first:end]
}

// resolve returns the path that m leads to, without links. ok is false if a link leaves the archive, or never ends.
func (t zipTree) resolve(m Member) (resolved string, ok bool) {
	if !m.IsLink {
		return m.Path, true
	}
	dir, name := path.Split(m.Path)
	resolved = strings.TrimSuffix(dir, "/")
	for rest, hops := []string{name}, 0; len(rest) > 0; {
		if rest[0] == ".." && resolved == "" {
			return "", false
		}
		next := cleanZipPath(resolved + "/" + rest[0])
		link := t.find(next)
		if link == nil || !link.IsLink {
			resolved, rest = next, rest[1:]
			continue
		}
		if hops++; hops > maxLinkHops || link.Target == "" || path.IsAbs(link.Target) {
			return "", false
		}
		rest = append(strings.Split(link.Target, "/"), rest[1:]...)
	}
	return resolved, true
}
