package source

import (
	"context"
	"io"
	"slices"
)

const (
	longRead     = 64 << 10  // from here on, a reader does more than look at the file
	aheadRequest = 512 << 10 // the bytes of one request
	maxAhead     = 4 * aheadRequest
)

// diskAhead reads a span of a local file from first to last. The system reads only a little ahead, so at 5 ms for each
// request, one file would give 50 MB a second. If the storage is slow, diskAhead reads several pieces side by side. It
// begins with one piece, so that little is wasted if the reader stops or skips.
type diskAhead struct {
	*io.SectionReader // its position is after rest
	file              *diskFile
	most              int64   // the most bytes to read ahead
	inARow            int64   // the bytes since the last Seek
	buffer            *[]byte // of newBuffer
	rest              []byte  // of the buffer
}

// localSection returns a reader of a span of a file. It reads ahead only if the file is local.
func localSection(r io.ReaderAt, s Span) io.ReadSeeker {
	section := io.NewSectionReader(r, s.Begin, max(0, s.size()))
	if file, ok := r.(*diskFile); ok && s.End <= file.was.Size {
		return &diskAhead{SectionReader: section, file: file, most: maxAhead}
	}
	return section
}

// fetchAll reads the starts of some sections side by side if the storage is slow, as is done for a remote file. The
// sections share a budget by their sizes, so that a wide table takes no more memory than a narrow one. fetchAll reports
// whether all their bytes are in memory now, and will be decoded at once.
func (f *diskFile) fetchAll(sections []io.Reader) bool {
	if !f.requests.Slow() {
		return false
	}
	var all []*diskAhead
	var total int64
	for _, section := range sections {
		if a, ok := section.(*diskAhead); ok {
			all = append(all, a)
			total += a.Size()
		}
	}
	budget, mayPause := int64(maxSection), isStreaming(f.ctx) || purposeOf(f.ctx) == peeking
	if mayPause {
		budget = maxAhead
	}
	err := f.requests.For(f.ctx, len(all), 1, func(_ context.Context, i int) error {
		all[i].most = max(2*longRead, all[i].Size()/(1+total/budget))
		return all[i].fill(all[i].most)
	})
	return err == nil && total < budget && !mayPause // after an error, reading the section tries again
}

func (a *diskAhead) Read(b []byte) (n int, err error) {
	if a.inARow == 0 && a.file.remembered() == headBytes { // a buffered reader asks for more than it needs
		b = b[:min(len(b), headBytes)]
	}
	if len(a.rest) == 0 && a.inARow+int64(len(b)) >= longRead && a.file.requests.Slow() && !a.file.mount.Bucket {
		if err := a.fill(min(max(4*a.inARow, aheadRequest), a.most)); err != nil {
			return 0, err
		}
	}
	if len(a.rest) == 0 {
		n, err = a.SectionReader.Read(b)
	} else {
		n = copy(b, a.rest)
		if a.rest = a.rest[n:]; len(a.rest) == 0 {
			freeBuffer(a.buffer)
		}
	}
	a.inARow += int64(n)
	return n, err
}

// fill reads up to most bytes ahead.
func (a *diskAhead) fill(most int64) error {
	at, _ := a.SectionReader.Seek(0, io.SeekCurrent) // only a negative position fails
	size := int(min(most, max(0, a.Size()-at)))
	if size == 0 {
		return nil
	}
	a.buffer = newBuffer(int64(size))
	pieces := [][]byte{*a.buffer}
	if !a.file.mount.Bucket {
		pieces = slices.Collect(slices.Chunk(*a.buffer, aheadRequest))
		if h, err := a.file.handleAt(at, nil); err == nil { // or else reading reports it
			h.noReadAhead.Do(func() { stopReadAhead(h.File) }) // the system's requests would escape the bound
		}
	}
	err := a.file.requests.For(a.file.ctx, len(pieces), 1, func(_ context.Context, i int) error {
		_, err := a.ReadAt(pieces[i], at+int64(i*aheadRequest))
		return err
	})
	if err == io.EOF { // the file has become shorter, and a mount doesn't show that yet
		return failure(a.file.ctx, changed(a.file.was.Name))
	}
	if err == nil {
		a.rest = *a.buffer
		_, err = a.SectionReader.Seek(int64(size), io.SeekCurrent)
	}
	return err
}

func (a *diskAhead) Seek(offset int64, whence int) (int64, error) {
	if whence == io.SeekCurrent {
		offset -= int64(len(a.rest))
	}
	a.rest = nil
	a.inARow = 0
	return a.SectionReader.Seek(offset, whence)
}
