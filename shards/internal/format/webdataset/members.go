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
	"github.com/shardfeed/shardfeed/shards/internal/format"
	"github.com/shardfeed/shardfeed/shards/internal/source"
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
func forEachMember(ctx context.Context, file *format.File, visit func(tarMember) error) error {
	in, err := file.OpenSequential(ctx)
	if err != nil {
		return err
	}
	defer in.Close()
	return walkTar(ctx, file, in.(io.ReadSeeker), visit)
}

// forEachResolvedMember is like forEachMember, but gives each link the contents of its target. If groupsByKey is set,
// it visits the files of a sample together, and orders the samples by the position of their first file. It needs random
// access, so it copies a compressed or remote archive to a temporary file.
func forEachResolvedMember(ctx context.Context, file *format.File, groupsByKey bool, visit func(tarMember) error) error {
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
	first := map[string]int{}
	err = walkTar(ctx, file, io.NewSectionReader(r, 0, size), func(m tarMember) error {
		members = append(members, m)
		first[m.key] = cmp.Or(first[m.key], len(members))
		return nil
	})
	if err != nil {
		return err
	}
	resolveLinks(ctx, members)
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
// the input, so that any trailing checksum is verified.
func walkTar(ctx context.Context, file *format.File, archive io.ReadSeeker, visit func(tarMember) error) error {
	in := &positionReader{ReadSeeker: archive}
	_, err := in.Seek(0, io.SeekCurrent)
	isSeekable, files := err == nil, tar.NewReader(in)
	segment, segmentBegin, previousKey := 0, int64(0), ""
	for ctx.Err() == nil {
		h, err := files.Next()
		if err == io.EOF && !in.eof { // the archive has a proper end marker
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
		m.assignToSample(ctx, previousKey)
		previousKey = cmp.Or(m.key, previousKey)
		if err := visit(m); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// assignToSample sets m.key and m.column, unless m belongs to no sample. previousKey is the key of the last sample file.
func (m *tarMember) assignToSample(ctx context.Context, previousKey string) {
	parts := memberName().FindStringSubmatch(m.name)
	if parts == nil || !m.isFile() && !m.isLink() {
		return
	}
	kind := clutter.Find(m.name).Kind
	isCaption := kind == clutter.Documentation && parts[1] == previousKey // as license.txt is after license.jpg
	if kind != "" && !isCaption {
		if m.kind == tar.TypeReg && m.segment == 0 {
			format.NoteCorrection(ctx, "clutter in a tar archive, such as Thumbs.db or README.txt, is no longer read")
		}
		return
	}
	m.key, m.column = parts[1], strings.ToLower(parts[2])
	if m.segment > 0 {
		format.NoteCorrection(ctx, "concatenated tar archives are now read to their end")
	} else if m.kind == tar.TypeGNUSparse {
		format.NoteCorrection(ctx, "sparse files in a tar archive are now read")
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
