package webdataset

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

const (
	blockBytes = 512
	// defaultRecordBytes is the multiple to which GNU tar, bsdtar and Python's tarfile pad an archive.
	defaultRecordBytes = 20 * blockBytes
	// maxPadding allows for tar --concatenate, which keeps the end marker and the padding of the appended archive.
	maxPadding = 2*defaultRecordBytes + 2*blockBytes
)

// blockingFactors lists the common values of tar --blocking-factor, the record size in blocks. An archive does not
// record the factor that was used. Each entry makes a few incomplete downloads look like padded archives, so round
// decimal numbers are omitted: they divide the sizes of too many ordinary archives.
var blockingFactors = []int64{32, 64, 112, 126, 128, 256, 512, 1024, 2048, 4096, 8192, 16384, 32768, 65536}

// trailer is an io.Writer that examines the bytes after the end marker of a tar archive.
type trailer struct {
	begin   int64 // the offset after the marker, in the uncompressed archive
	size    int64
	hasData bool // whether any byte is nonzero
}

// Write implements io.Writer.
func (t *trailer) Write(b []byte) (int, error) {
	t.size += int64(len(b))
	t.hasData = t.hasData || bytes.Count(b, []byte{0}) < len(b)
	return len(b), nil
}

// hasPaddingSize reports whether the trailer's size is consistent with tar padding: it is either small, or exactly
// fills the last record for a common blocking factor.
func (t *trailer) hasPaddingSize() bool {
	fillsRecord := func(blocks int64) bool {
		record := blocks * blockBytes
		return t.size < record && (t.begin+t.size)%record == 0
	}
	return t.size <= maxPadding || slices.ContainsFunc(blockingFactors, fillsRecord)
}

// warning returns a warning that the named archive may be missing rows, or "" if the bytes after its end marker are
// ordinary padding.
func (t *trailer) warning(name string) string {
	ends := fmt.Sprintf("the tar archive ends at byte %d of %d", t.begin, t.begin+t.size)
	switch {
	case t.hasData:
		return format.MissingRowsWarning(name, ends+", and the data after its end marker is not read",
			"if archives were concatenated, unpack them with tar --ignore-zeros and pack them again; "+
				"otherwise the file is corrupt, so copy it again")
	case !t.hasPaddingSize():
		evidence := fmt.Sprintf("%s and is followed by %d zero bytes, but tar padding is normally at most %d bytes",
			ends, t.size, maxPadding)
		return format.MissingRowsWarning(name, evidence, "the file is probably an incomplete download, so copy it again")
	}
	return ""
}
