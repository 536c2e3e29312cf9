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

// tarMember is a file in a tar archive. It provides one column of one sample.
type tarMember struct {
	name, key, column string
	// The offset of the contents in the archive; -1 if the archive is compressed or remote, or the file is sparse.
	offset  int64
	size    int64
	content io.Reader
}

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

// forEachMember calls visit for each sample file in the tar archive, in archive order.
func forEachMember(ctx context.Context, file *format.File, visit func(tarMember) error) error {
	in, err := file.OpenSequential(ctx)
	if err != nil {
		return err
	}
	defer in.Close()
	return walkTar(ctx, file, in.(io.ReadSeeker), visit)
}

// forEachMemberByKey calls visit for each sample file in the tar archive, grouped by sample key. The samples are
// ordered by the position of their first file.
func forEachMemberByKey(ctx context.Context, file *format.File, visit func(tarMember) error) error {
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
		if m.offset < 0 {
			return file.Err(errors.New("cannot read an unsorted tar archive that contains sparse files; " +
				"recreate the archive with tar --sort=name"))
		}
		m.content = io.NewSectionReader(r, m.offset, m.size)
		if !inPlace {
			m.offset = -1
		}
		members = append(members, m)
		first[m.key] = cmp.Or(first[m.key], len(members))
		return nil
	})
	slices.SortStableFunc(members, func(a, b tarMember) int { return first[a.key] - first[b.key] })
	for ; len(members) > 0 && err == nil; members = members[1:] {
		err = cmp.Or(visit(members[0]), context.Cause(ctx))
	}
	return err
}

// walkTar calls visit for each sample file in archive, and warns about clutter, links and files without an extension.
// It reads to the end of the input, so that any trailing checksum is verified.
func walkTar(ctx context.Context, file *format.File, archive io.ReadSeeker, visit func(tarMember) error) error {
	in := &positionReader{ReadSeeker: archive}
	_, err := in.Seek(0, io.SeekCurrent)
	isSeekable, files := err == nil, tar.NewReader(in)
	firstSkipped, numSkipped := "", 0
	warnedKinds := map[clutter.Kind]bool{}
	for ctx.Err() == nil {
		h, err := files.Next()
		if err == io.EOF && !in.eof { // the archive has a proper end marker
			break
		} else if err != nil {
			return corruptTarError{explainTruncation(err)}
		}
		if h.Typeflag == tar.TypeDir || h.Typeflag == tar.TypeXGlobalHeader || metaMember().MatchString(h.Name) {
			continue
		}
		parts := memberName().FindStringSubmatch(h.Name)
		isSample, found := parts != nil && h.Typeflag == tar.TypeReg, clutter.Find(h.Name)
		// Warn at once, because the row of such a file may end the read.
		if found.Kind != "" && (isSample || found.Kind == clutter.Placeholder) && !warnedKinds[found.Kind] {
			warnedKinds[found.Kind] = true
			format.Warn(ctx, clutterWarning(file.Name, h.Name, found))
		}
		if !isSample {
			if !strings.HasPrefix(path.Base(h.Name), ".") && !format.IsAuxiliary(h.Name) && found.Kind == "" {
				firstSkipped, numSkipped = cmp.Or(firstSkipped, h.Name), numSkipped+1
			}
			continue
		}
		m := tarMember{h.Name, parts[1], strings.ToLower(parts[2]), in.offset, h.Size, files}
		if !isSeekable || h.PAXRecords["GNU.sparse.major"]+h.PAXRecords["GNU.sparse.map"] != "" {
			m.offset = -1
		}
		if err := visit(m); err != nil {
			return err
		}
	}
	if numSkipped > 0 {
		format.Warn(ctx, fmt.Sprintf("%s: skipping links and files without an extension (%s); "+
			"add file extensions, and recreate the archive with tar --dereference --hard-dereference",
			file.Name, format.SummarizeNames(fmt.Sprintf("%q", firstSkipped), numSkipped)))
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	rest := trailer{begin: in.offset}
	if _, err := io.Copy(&rest, archive); err != nil {
		return file.Err(explainTruncation(err))
	}
	if warning := rest.warning(file.Name); warning != "" {
		format.Warn(ctx, warning)
	}
	return nil
}

// clutterWarning returns the warning for a member of archive that is a placeholder, or other clutter that is read.
func clutterWarning(archive, member string, found clutter.Match) string {
	member = strings.TrimPrefix(path.Clean("/"+member), "/")
	if found.Kind == clutter.Placeholder {
		return format.PlaceholderWarning(archive+"/"+member, 1)
	}
	return format.ClutterWarning(archive+"/"+member, 1, found, format.IsSkippedInDirectory(member))
}

// positionReader wraps an io.ReadSeeker, and tracks the current offset and whether a read has hit EOF.
type positionReader struct {
	io.ReadSeeker
	offset int64
	eof    bool
}

func (e *positionReader) Read(b []byte) (int, error) {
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
