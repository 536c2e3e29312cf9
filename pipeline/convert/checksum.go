package convert

import (
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"github.com/shardfeed/shardfeed/internal/base/parallel"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/shards"
)

// This file hashes the source files, so that the processes of a conversion (its "parts") can verify that they
// read the same data. The files are divided into pieces of similar size, which are hashed independently.

// pieceBytes is the size of a piece. Tests change it.
var pieceBytes int64 = 256 << 20

// minFileCost is the minimum size charged for a file in a piece, to account for the cost of opening it.
const minFileCost = 64 << 10

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// section is a range of bytes in a local file. A piece is a list of sections.
type section struct {
	file         shards.OriginFile
	offset, size int64
}

// checksum returns a hash of the contents of the local files. Modification times wouldn't do:
// copies on several machines have different ones, and a changed file may keep its time.
//
// Parts that start together share the work. Each begins at a different piece, and stores its checksums in
// sumsDir for the others to reuse. An empty sumsDir disables sharing.
func checksum(ctx context.Context, files []shards.OriginFile, sumsDir string, part, parts int) (string, error) {
	pieces := piecesOf(files)
	if len(pieces) < 2 { // there is no work to divide, so disable sharing
		sumsDir = ""
	}
	sums := make([]string, len(pieces))
	const readers = 4
	firstPiece := len(pieces) * part / parts
	err := parallel.For(ctx, len(pieces), readers, func(ctx context.Context, k int) (err error) {
		i := (firstPiece + k) % len(pieces)
		sums[i], err = sharedSum(ctx, pieces[i], sumsDir)
		return err
	})
	return hashOf(sums), err
}

// piecesOf splits large local files and groups small ones.
func piecesOf(files []shards.OriginFile) (pieces [][]section) {
	bytesLeft := int64(0) // the space left in the last piece
	for _, f := range files {
		if isRemote := f.Path == ""; isRemote { // a remote file needs no checksum, because its version identifies it
			continue
		}
		for offset := int64(0); offset < f.Size; {
			if bytesLeft <= 0 {
				pieces = append(pieces, nil)
				bytesLeft = pieceBytes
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

// sharedSum returns the checksum of a piece from sumsDir, or computes it and stores it there.
func sharedSum(ctx context.Context, piece []section, sumsDir string) (string, error) {
	if err := context.Cause(ctx); err != nil {
		return "", err
	}
	if sumsDir == "" {
		return sumOf(ctx, piece)
	}
	// The key includes each file's stamp, which changes when the file is written, so stale sums are not reused.
	key := ""
	for _, s := range piece {
		stamp, err := disk.Stamp(s.file.Path)
		if err != nil {
			return "", err
		}
		key = hashOf(key, s.file.Name, s.offset, s.size, stamp)
	}
	name := filepath.Join(sumsDir, key)
	const sumLength = 2 * crc32.Size // in hexadecimal digits
	// If the file is missing, unreadable or still being written, its length is wrong, and the sum is computed below.
	if stored, _ := os.ReadFile(name); len(stored) == sumLength {
		return string(stored), nil
	}
	sum, err := sumOf(ctx, piece)
	if err != nil {
		return "", err
	}
	if os.MkdirAll(sumsDir, 0o777) == nil {
		_ = os.WriteFile(name, []byte(sum), 0o666) // best effort: other parts can recompute the sum
	}
	return sum, nil
}

// sumOf returns the CRC-32C of a piece.
func sumOf(ctx context.Context, piece []section) (string, error) {
	hash := crc32.New(castagnoli)
	buffer := make([]byte, 1<<20)
	for _, s := range piece {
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
