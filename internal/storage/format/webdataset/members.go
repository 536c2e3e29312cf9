package webdataset

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/clutter"
	"github.com/shardfeed/shardfeed/internal/rows/correction"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/note"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// tarMember is an entry of a tar archive. If it has a key, it provides one column of one sample.
type tarMember struct {
	name, key, column string
	// The offset of the contents in the archive; -1 if the archive is compressed or remote, or the file is sparse.
	offset  int64
	size    int64
	content io.Reader
	kind    byte   // the entry's tar.Header.Typeflag
	target  string // the name that a link refers to
	segment int    // the number of end markers before the entry, if archives were concatenated
	// captionKey is set instead of key if the entry is named like documentation. It becomes the key if another entry has
	// that key, as license.wav has for license.txt.
	captionKey string
}

func (m *tarMember) isLink() bool { return m.kind == tar.TypeLink || m.kind == tar.TypeSymlink }

func (m *tarMember) isFile() bool { return m.kind == tar.TypeReg || m.kind == tar.TypeGNUSparse }

// cleanName returns the path that a member's name has after unpacking.
func cleanName(name string) string { return strings.TrimPrefix(path.Clean(name), "/") }

// corruptTarError wraps an error in the structure of a tar archive, as opposed to the contents of one file.
type corruptTarError struct{ error }

// explainTruncation converts an EOF error to a truncation error, with tar-specific advice for the cases in which
// copying the archive again would not help. It returns other errors unchanged.
func explainTruncation(err error) error {
	if !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return err
	}
	return fmt.Errorf("%w, or write it again if its writer was not closed; "+
		"if the archive was split into parts, join them with cat", format.ExplainEOF(err))
}

var (
	// memberName splits a file name into the sample key and the column. Files that do not match belong to no sample.
	memberName = lazy.Regexp(`^((?:.*/|)[^./]+)\.([^/]*)$`)
	// metaMember matches the names that Python's webdataset package treats as archive metadata.
	metaMember = lazy.Regexp(`^__[^/]*__(/|$)`)
)

// forEachMember calls visit for each entry of the tar archive, in archive order.
func forEachMember(ctx context.Context, notes note.Sink, file *format.File, choice format.Choice, visit func(tarMember) error) error {
	in, err := file.OpenSequential(ctx)
	if err != nil {
		return err
	}
	defer in.Close()
	return walkTar(ctx, notes, file, choice, in.(io.ReadSeeker), visit)
}

// forEachResolvedMember is like forEachMember, but gives each link the contents of its target, and each caption its key.
// If groupsByKey is set, it visits the files of a sample together, and orders the samples by the position of their first
// file. It needs random access, so it copies a compressed or remote archive to a temporary file.
func forEachResolvedMember(ctx context.Context, notes note.Sink, file *format.File, choice format.Choice, groupsByKey bool, visit func(tarMember) error) error {
	in, err := file.OpenSequential(ctx)
	if err != nil {
		return err
	}
	defer in.Close()
	var r source.Reader
	var size int64
	_, err = in.(io.Seeker).Seek(0, io.SeekCurrent)
	inPlace := err == nil
	if inPlace {
		r, size, err = file.Open(ctx)
	} else {
		r, size, err = format.CopyToTempFile(in)
	}
	if err != nil {
		return file.Err(explainTruncation(err))
	}
	defer r.Close()
	var members []tarMember
	isKey := map[string]bool{}
	err = walkTar(ctx, notes, file, choice, io.NewSectionReader(r, 0, size), func(m tarMember) error {
		members, isKey[m.key] = append(members, m), true
		return nil
	})
	if err != nil {
		return err
	}
	first := map[string]int{}
	for i := range members {
		m := &members[i]
		if isKey[m.captionKey] {
			m.key = cmp.Or(m.key, m.captionKey)
		}
		first[m.key] = cmp.Or(first[m.key], i+1)
	}
	resolveLinks(notes, members)
	if groupsByKey {
		slices.SortStableFunc(members, func(a, b tarMember) int { return first[a.key] - first[b.key] })
	}
	for _, m := range members {
		if m.offset < 0 && m.key != "" {
			return file.Err(errors.New("cannot read sparse files in a tar archive that is unsorted or contains links; " +
				"recreate the archive with tar --sort=name, and without --sparse"))
		}
		m.content = io.NewSectionReader(r, m.offset, m.size)
		if !inPlace {
			m.offset = -1
		}
		if err := cmp.Or(visit(m), context.Cause(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// walkTar calls visit for each entry of archive, and of any archives that were appended to it. It reads to the end of
// the input, so that any trailing checksum is verified. For an old index, it visits only what that has counted: the
// first archive's regular files with an extension, including clutter.
func walkTar(ctx context.Context, notes note.Sink, file *format.File, choice format.Choice, archive io.ReadSeeker, visit func(tarMember) error) error {
	in := &positionReader{ReadSeeker: archive}
	_, err := in.Seek(0, io.SeekCurrent)
	isSeekable, files := err == nil, tar.NewReader(in)
	segment, segmentBegin := 0, int64(0)
	for ctx.Err() == nil {
		h, err := files.Next()
		if err == io.EOF && !in.eof { // the archive has a proper end marker
			if choice.TrustsIndex {
				_, err := io.Copy(io.Discard, in)
				return explainTruncation(err)
			}
			hasMore, err := skipPadding(ctx, in, segmentBegin)
			if err != nil {
				return corruptTarError{err}
			} else if !hasMore {
				return nil
			}
			files, segment, segmentBegin = tar.NewReader(in), segment+1, in.offset
			continue
		} else if err != nil {
			return corruptTarError{explainTruncation(err)}
		}
		if h.Typeflag == tar.TypeXGlobalHeader || metaMember().MatchString(h.Name) {
			continue
		}
		m := tarMember{name: h.Name, offset: in.offset, size: h.Size, content: files, kind: h.Typeflag, target: h.Linkname, segment: segment}
		isSparse := m.kind == tar.TypeGNUSparse || h.PAXRecords["GNU.sparse.major"]+h.PAXRecords["GNU.sparse.map"] != ""
		if !isSeekable || isSparse {
			m.offset = -1
		}
		if !choice.TrustsIndex {
			m.assignToSample(notes)
		} else if m.key, m.column = splitMemberName(m.name); m.key == "" || m.kind != tar.TypeReg {
			continue
		}
		if err := visit(m); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// splitMemberName returns the sample key and the column that a file's name denotes, or empty strings if it has no extension.
func splitMemberName(name string) (key, column string) {
	if parts := memberName().FindStringSubmatch(name); parts != nil {
		return parts[1], strings.ToLower(parts[2])
	}
	return "", ""
}

// assignToSample sets m.column, and m.key or m.captionKey, unless m belongs to no sample.
func (m *tarMember) assignToSample(notes note.Sink) {
	key, column := splitMemberName(m.name)
	if key == "" || !m.isFile() && !m.isLink() {
		return
	}
	if found := clutter.Find(m.name); found.Kind == clutter.Documentation {
		m.captionKey, m.column = key, column
		return
	} else if found.Kind != "" {
		m.noteClutter(notes)
		return
	}
	m.key, m.column = key, column
	if m.segment > 0 {
		notes.Correct(correction.ConcatenatedTars)
	} else if m.kind == tar.TypeGNUSparse {
		notes.Correct(correction.SparseTarFiles)
	}
}

// positionReader wraps an io.ReadSeeker, and tracks the current offset and whether a read has hit EOF.
type positionReader struct {
	io.ReadSeeker
	offset int64
	eof    bool
	unread []byte // bytes that Read returns before it reads on
}

func (e *positionReader) Read(b []byte) (int, error) {
	if len(e.unread) > 0 {
		n := copy(b, e.unread)
		e.unread, e.offset = e.unread[n:], e.offset+int64(n)
		return n, nil
	}
	n, err := e.ReadSeeker.Read(b)
	e.offset, e.eof = e.offset+int64(n), e.eof || n == 0 && err == io.EOF
	return n, err
}

func (e *positionReader) Seek(offset int64, whence int) (int64, error) {
	at, err := e.ReadSeeker.Seek(offset, whence)
	if err == nil {
		e.offset = at
	}
	return at, err
}
