package webdataset

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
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

// skipPadding reads the zeros after the end marker of the archive that began at the offset begin. It reports whether
// another archive follows, as after cat a.tar b.tar, and leaves in at its first header. Any other data, or more zeros
// than a writer adds, is an error.
func skipPadding(ctx context.Context, in *positionReader, begin int64) (hasMore bool, err error) {
	end := in.offset
	var block bytes.Buffer
	for err == nil && !hasMore {
		block.Reset()
		if _, err = io.CopyN(&block, in, blockBytes); err != nil && err != io.EOF {
			return false, explainTruncation(err)
		} else if ctx.Err() != nil {
			return false, context.Cause(ctx)
		}
		hasMore = bytes.Count(block.Bytes(), []byte{0}) < block.Len()
	}
	if hasMore {
		in.unread, in.offset = block.Bytes(), in.offset-int64(block.Len())
	}
	if zeros := in.offset - end; !isPadding(zeros, in.offset-begin) {
		return false, fmt.Errorf("the tar archive ends at byte %d and is followed by %d zero bytes, but tar padding is normally at most %d bytes; "+
			"the file is probably an incomplete download, so copy it again; if it is complete, unpack it and pack it again", end, zeros, maxPadding)
	}
	if hasMore && !isHeader(in.unread) {
		return false, fmt.Errorf("the tar archive ends at byte %d, and the data after its end marker is not another archive; "+
			"the file is corrupt, so copy it again", end)
	}
	return hasMore, nil
}

// isHeader reports whether block can begin a tar archive. An extended header is valid, although it needs more blocks.
func isHeader(block []byte) bool {
	_, err := tar.NewReader(bytes.NewReader(block)).Next()
	return len(block) == blockBytes && !errors.Is(err, tar.ErrHeader)
}

// isPadding reports whether the given number of zeros can be the padding of an archive that has size bytes with them. The
// zeros must either be few, or exactly fill the last record for a common blocking factor.
func isPadding(zeros, size int64) bool {
	fillsRecord := func(blocks int64) bool {
		record := blocks * blockBytes
		return zeros < record && size%record == 0
	}
	return zeros <= maxPadding || slices.ContainsFunc(blockingFactors, fillsRecord)
}
