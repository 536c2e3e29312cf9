package source

import (
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/inflight"
	"github.com/shardfeed/shardfeed/internal/storage/source/internal/remote"
)

// Copying or uploading a file changes its version tag, so the tag no longer matches the index. In that case, the
// checksums in the index determine whether the content is the same.

// tailBytes is the number of trailing bytes of each file for which an index stores a separate checksum. It is part of
// the index format.
const tailBytes = 4096

// indexEntry links a file to its entry in a dataset index. It also accumulates the checksum of the downloaded bytes,
// to verify them against the index.
type indexEntry struct {
	*Locator
	fileNumber int
	location   *dataDir

	mu              sync.Mutex
	isInitialized   bool
	gaps            [][2]int64 // [start, end) byte ranges that have not been downloaded yet
	sum             uint32     // contribution of the downloaded bytes to the file's CRC-32C
	isTailChecked   bool       // whether the last tailBytes bytes have been compared with the index
	hasTailMismatch bool
}

// wasUploaded reports whether f is a remote file that was local when it was indexed.
func (f File) wasUploaded() bool {
	return f.indexed != nil && IsRemote(f.Name) && !IsRemote(f.indexed.Base)
}

func (p *indexEntry) mismatchError(reason string) error {
	return fmt.Errorf("%w: the file does not match its entry in the index %s: %s; restore the file, or run shardfeed "+
		"index again", remote.ErrChanged, p.index.Name, reason)
}

// checkAgainstIndex returns an error if size or tag differs from the index entry for f. The tag is ignored if the
// index has none, or if the file was uploaded after it was indexed.
func (f File) checkAgainstIndex(size int64, tag string) error {
	if size != f.Size {
		return f.indexed.mismatchError(fmt.Sprintf("expected %d bytes, but the file has %d", f.Size, size))
	} else if tag != f.Tag && f.Tag != "" && !f.wasUploaded() {
		return f.indexed.mismatchError(fmt.Sprintf("expected version tag %q, but the file has %q", f.Tag, tag))
	}
	return nil
}

// Sum returns the CRC-32C of a file.
func Sum(ctx context.Context, f File) (uint32, error) { return sumFrom(ctx, open, f, 0) }

// TailSum returns the CRC-32C of the last 4,096 bytes of f, or of the whole file if it is shorter.
func TailSum(ctx context.Context, f File) (uint32, error) {
	return sumFrom(ctx, open, f, max(0, f.Size-tailBytes))
}

func sumFrom(ctx context.Context, open func(context.Context, File) (Reader, error), f File, off int64) (uint32, error) {
	r, err := open(ctx, f)
	if err != nil {
		return 0, reportFailure(ctx, f.Name, err)
	}
	defer r.Close()
	sum := crc32.New(remote.Castagnoli)
	_, err = io.CopyBuffer(sum, newSpanReader(r, Span{off, f.Size}), make([]byte, min(f.Size-off+1, 256<<10)))
	return sum.Sum32(), err
}

// Revalidate verifies a local file against its index entry, and returns it with its current version tag. Files that
// are remote or not indexed are returned unchanged.
func Revalidate(ctx context.Context, f File) (File, error) {
	p := f.indexed
	if p == nil || IsRemote(f.Name) {
		return f, nil
	}
	info, err := inflight.FromContext(ctx).Stat(ctx, f.Name)
	if err != nil {
		return f, fmt.Errorf("%w (the file is listed in the index %s)", err, p.index.Name)
	} else if !disk.IsFile(info) {
		return f, fmt.Errorf("%s: %w", f.Name, p.mismatchError("not a regular file"))
	} else if err := f.checkAgainstIndex(info.Size(), f.Tag); err != nil {
		return f, fmt.Errorf("%s: %w", f.Name, err)
	}
	now := fileFromInfo(f.Name, info)
	if verifiedTag, _ := p.verifiedTags.Load(p.fileNumber); now.Tag == f.Tag || verifiedTag == now.Tag {
		return now, nil
	}
	// Calling Sum here would link the object store clients into programs that open no files.
	if sum, err := sumFrom(ctx, diskBackend{}.open, now, 0); err != nil {
		return f, err
	} else if sum != p.Sums[p.fileNumber] {
		return f, fmt.Errorf("%s: %w", f.Name, p.mismatchError("checksum mismatch"))
	}
	p.verifiedTags.Store(p.fileNumber, now.Tag)
	return now, nil
}

// recordDownload adds b, which was downloaded from offset off, to the file's running checksum. Ranges may arrive in
// any order. It returns an error as soon as the content is known to differ from the index. It only applies to files
// that were uploaded after they were indexed.
func (f File) recordDownload(b []byte, off int64) error {
	if !f.wasUploaded() {
		return nil
	}
	p, end := f.indexed, off+int64(len(b))
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isInitialized {
		p.isInitialized, p.gaps = true, [][2]int64{{0, f.Size}}
	}
	var remaining [][2]int64
	for _, gap := range p.gaps {
		from, to := max(gap[0], off), min(gap[1], end)
		if from >= to {
			remaining = append(remaining, gap)
			continue
		}
		p.sum ^= shiftCRC(crc32.Checksum(b[from-off:to-off], remote.Castagnoli), f.Size-to)
		remaining = append(remaining, [2]int64{gap[0], from}, [2]int64{to, gap[1]})
	}
	p.gaps = slices.DeleteFunc(remaining, func(gap [2]int64) bool { return gap[0] == gap[1] })
	if tail := max(0, f.Size-tailBytes); off <= tail && end == f.Size {
		p.isTailChecked, p.hasTailMismatch = true, p.hasTailMismatch || crc32.Checksum(b[tail-off:], remote.Castagnoli) != p.Tails[p.fileNumber]
	}
	if p.hasTailMismatch || len(p.gaps) == 0 && p.sum != p.Sums[p.fileNumber] {
		return p.mismatchError("checksum mismatch")
	}
	return nil
}

// shiftCRC returns the contribution of a byte range with checksum crc to the CRC-32C of the whole file, given that n
// bytes follow the range. This is crc times x^(8n) modulo the CRC polynomial, where the highest bit represents x^0.
func shiftCRC(crc uint32, n int64) uint32 {
	multiply := func(a, b uint32) (product uint32) {
		for ; a != 0; a, b = a<<1, b>>1^(b&1)*crc32.Castagnoli {
			product ^= (a >> 31) * b
		}
		return product
	}
	for power := uint32(1 << (31 - 8)); n > 0; n, power = n>>1, multiply(power, power) {
		if n&1 == 1 {
			crc = multiply(crc, power)
		}
	}
	return crc
}

// VerifyUploaded checks a file that was uploaded after indexing against the checksums in the index. Call it after
// reading from f. If nearly all of f was read, it downloads the rest and verifies the whole file. Otherwise it
// verifies only the last 4,096 bytes.
func VerifyUploaded(ctx context.Context, f File) error {
	if !f.wasUploaded() {
		return nil
	} else if err := f.recordDownload(nil, 0); err != nil {
		return reportFailure(ctx, f.Name, fmt.Errorf("%s: %w", f.Name, err))
	}
	f.indexed.mu.Lock()
	gaps, isTailChecked, size := f.indexed.gaps, f.indexed.isTailChecked, int64(0)
	f.indexed.mu.Unlock()
	for _, gap := range gaps {
		size += gap[1] - gap[0]
	}
	tooMuchUnread := size > min(f.Size/50+tailBytes, 1<<20) || len(gaps) > 16
	if size == 0 || tooMuchUnread && isTailChecked {
		return nil
	} else if tooMuchUnread {
		gaps = [][2]int64{{max(0, f.Size-tailBytes), f.Size}}
	}
	r, err := Open(ctx, f)
	if err != nil {
		return err
	}
	defer r.Close()
	for _, gap := range gaps {
		b := make([]byte, gap[1]-gap[0])
		if n, err := r.ReadAt(b, gap[0]); n < len(b) {
			return err
		} else if err := f.recordDownload(b, gap[0]); err != nil {
			return reportFailure(ctx, f.Name, fmt.Errorf("%s: %w", f.Name, err))
		}
	}
	return nil
}
