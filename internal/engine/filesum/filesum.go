// Package filesum hashes the files of a dataset, so that the processes or runs of one job can verify that they read
// the same data. The hashes are stored with the job's output, so they must not change between releases.
package filesum

import (
	"context"
	"crypto/sha256"
	"fmt"
	"hash/crc32"
	"io"
	"os"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/storage"
)

// PieceBytes is the size of the pieces that HashContents hashes independently. Tests change it.
var PieceBytes int64 = 256 << 20

// minFileCost is the minimum size charged for a file in a piece, to account for the cost of opening it.
const minFileCost = 64 << 10

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A section is a byte range in a local file.
type section struct {
	file         storage.OriginFile
	offset, size int64
}

// Hash returns a hash of the Go representation of values.
func Hash(values ...any) string {
	return fmt.Sprintf("%.16x", sha256.Sum256([]byte(stabletext.Sprintf("%#v", values))))
}

// HashListing hashes the names, sizes and versions of files. Copies of the files have the same hash.
func HashListing(files []storage.OriginFile) string {
	hash := sha256.New()
	for _, f := range files {
		stabletext.Fprintf(hash, "%q %d %q\n", f.Name, f.Size, f.Version)
	}
	return fmt.Sprintf("%.16x", hash.Sum(nil))
}

// HashCost estimates the cost of hashing the local files' contents, in bytes read. Small files are rounded up to
// account for the cost of opening them.
func HashCost(files []storage.OriginFile) (bytes int64) {
	for _, f := range files {
		if isLocal := f.Path != ""; isLocal {
			bytes += max(f.Size, minFileCost)
		}
	}
	return bytes
}

// HashContents returns a hash of the contents of the local files. Modification times are not a reliable substitute:
// they differ between copies, and may stay the same when a file changes.
//
// Concurrent processes share the work by starting at different offsets and caching checksums in sumsDir. This process
// has index part out of parts. An empty sumsDir disables sharing.
func HashContents(ctx context.Context, files []storage.OriginFile, sumsDir string, part, parts int) (string, error) {
	pieces := splitIntoPieces(files)
	if len(pieces) < 2 { // there is no work to divide, so disable sharing
		sumsDir = ""
	}
	sums := make([]string, len(pieces))
	const readers = 4
	firstPiece := len(pieces) * part / parts
	err := parallel.For(ctx, len(pieces), readers, func(ctx context.Context, k int) (err error) {
		i := (firstPiece + k) % len(pieces)
		sums[i], err = cachedChecksum(ctx, pieces[i], sumsDir)
		return err
	})
	return Hash(sums), err
}

// splitIntoPieces divides the local files into pieces of about PieceBytes bytes that can be hashed in parallel. It
// splits large files, and combines small ones.
func splitIntoPieces(files []storage.OriginFile) (pieces [][]section) {
	bytesLeft := int64(0) // the space left in the last piece
	for _, f := range files {
		if isRemote := f.Path == ""; isRemote { // a remote file needs no checksum, because its version identifies it
			continue
		}
		for offset := int64(0); offset < f.Size; {
			if bytesLeft <= 0 {
				pieces = append(pieces, nil)
				bytesLeft = PieceBytes
			}
			size := min(bytesLeft, f.Size-offset)
			last := len(pieces) - 1
			pieces[last] = append(pieces[last], section{f, offset, size})
			offset += size
			bytesLeft -= max(size, minFileCost)
		}
	}
	return pieces
}

// cachedChecksum returns the combined checksum of the given file sections, using sumsDir as a cache shared between
// processes. An empty sumsDir disables caching.
func cachedChecksum(ctx context.Context, sections []section, sumsDir string) (string, error) {
	if err := context.Cause(ctx); err != nil {
		return "", err
	}
	if sumsDir == "" {
		return computeChecksum(ctx, sections)
	}
	// The key includes each file's stamp, which changes when the file is written, so stale sums are not reused.
	key := ""
	for _, s := range sections {
		stamp, err := disk.Stamp(s.file.Path)
		if err != nil {
			return "", err
		}
		key = Hash(key, s.file.Name, s.offset, s.size, stamp)
	}
	name := slashpath.Join(sumsDir, key)
	const sumLength = 2 * crc32.Size // in hexadecimal digits
	// If the file is missing, unreadable or still being written, its length is wrong, and the sum is computed below.
	if stored, _ := os.ReadFile(name); len(stored) == sumLength {
		return string(stored), nil
	}
	sum, err := computeChecksum(ctx, sections)
	if err != nil {
		return "", err
	}
	if os.MkdirAll(sumsDir, 0o777) == nil {
		_ = os.WriteFile(name, []byte(sum), 0o666) // best effort: other parts can recompute the sum
	}
	return sum, nil
}

// computeChecksum reads the given file sections, and returns their combined CRC-32C in hexadecimal.
func computeChecksum(ctx context.Context, sections []section) (string, error) {
	hash := crc32.New(castagnoli)
	buffer := make([]byte, 1<<20)
	for _, s := range sections {
		if err := context.Cause(ctx); err != nil {
			return "", err
		}
		file, err := os.Open(s.file.Path)
		if err != nil {
			return "", err
		}
		_, err = io.CopyBuffer(hash, io.NewSectionReader(file, s.offset, s.size), buffer)
		file.Close()
		if err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("%08x", hash.Sum32()), nil
}
