package cachedir

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/files/filelock"
	"github.com/shardfeed/shardfeed/internal/files/slashpath"
	"github.com/shardfeed/shardfeed/internal/waiting/clock"
)

// Cache files are not synced, so a crash can leave holes in them. Each data directory therefore has a seal file. Its
// first line contains the CRC-32C of each file, as JSON. Each further line is a stamp, which records a successful
// verification: it is a hash of the first line, the boot ID, and the files' sizes and modification times. If the seal
// contains the current stamp, the files are not verified again.

const (
	sealName = ".seal"
	// maxStamps is the maximum number of stamps in a seal file. Each machine that shares a cache needs a separate
	// stamp.
	maxStamps = 256
)

// ErrDamaged indicates that a cache file is corrupt.
var ErrDamaged = errors.New("the cache file is corrupt")

// These are variables so that tests can replace them.
var (
	BootID      = clock.BootID
	OpenToCheck = disk.Open
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func corruptFileError(name string) error { return fmt.Errorf("%s: %w", name, ErrDamaged) }

// seal is a parsed .seal file, which stores the checksums of the files in a cache directory.
type seal struct {
	dir   string
	text  []byte
	sums  map[string]string // expected checksums, keyed by file name
	bytes int64             // total size of the files
	stamp []byte            // fingerprint of the files' current sizes and times, preceded by a newline
}

// Seal records the checksums of the files in dir, which the caller has just written. known maps file names to
// checksums that the caller has already computed, as 8 hexadecimal digits.
func Seal(dir string, known map[string]string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	sums := map[string]string{}
	for _, e := range entries {
		if !e.Type().IsRegular() || strings.HasPrefix(e.Name(), ".") {
			continue
		}
		name := slashpath.Join(dir, e.Name())
		sum, ok := known[e.Name()]
		if !ok {
			if sum, err = fileChecksum(context.Background(), name); err != nil {
				return err
			}
		}
		sums[e.Name()] = sum
		// Timestamps are coarse. Backdate the file, so that even an immediate write changes the stamp.
		_ = os.Chtimes(name, time.Time{}, time.Now().Add(-2*time.Second)) // not all file systems allow it
	}
	text, err := json.Marshal(sums)
	if err != nil {
		return err
	}
	s, err := parseSeal(dir, text)
	if err != nil {
		return err
	}
	return os.WriteFile(slashpath.Join(dir, sealName), append(text, s.stamp...), 0o666)
}

// readSeal reads and parses the .seal file in dir. The error wraps fs.ErrNotExist if the seal or a file listed in it
// is missing.
func readSeal(dir string) (*seal, error) {
	text, err := readFile(slashpath.Join(dir, sealName))
	if err != nil {
		return nil, err
	}
	return parseSeal(dir, text)
}

func parseSeal(dir string, text []byte) (*seal, error) {
	s := &seal{dir: dir, text: text}
	if json.Unmarshal(s.firstLine(), &s.sums) != nil || len(s.sums) == 0 {
		return nil, corruptFileError(slashpath.Join(dir, sealName))
	}
	hash := sha256.New()
	fmt.Fprintf(hash, "%s\n%s\n", s.firstLine(), BootID())
	for _, name := range s.names() {
		info, err := os.Stat(slashpath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		if !info.Mode().IsRegular() { // opening a pipe could block forever
			return nil, corruptFileError(slashpath.Join(dir, name))
		}
		fmt.Fprintln(hash, info.Size(), info.ModTime().UnixNano())
		s.bytes += info.Size()
	}
	s.stamp = fmt.Appendf(nil, "\n%.8x", hash.Sum(nil))
	return s, nil
}

func (s *seal) names() []string { return slices.Sorted(maps.Keys(s.sums)) }

func (s *seal) firstLine() []byte {
	line, _, _ := bytes.Cut(s.text, []byte("\n"))
	return line
}

// isVerified reports whether the files' checksums have already been verified since the last modification and reboot.
func (s *seal) isVerified() bool {
	if bytes.Contains(s.text, s.stamp) {
		return true
	}
	spare, _ := readFile(fallbackStampsPath(s.dir)) // exists only for a read-only cache
	return bytes.Contains(spare, s.stamp)
}

// fallbackStampsPath returns the path of the file that records successful verifications of dir when its .seal file is
// not writable.
func fallbackStampsPath(dir string) string {
	return slashpath.Join(fallbackRoot(), "stamps", fmt.Sprintf("%.8x", sha256.Sum256([]byte(Absolute(dir)))))
}

// Exists reports whether dir contains a seal and all the files listed in it. It does not verify their checksums.
func Exists(dir string) bool {
	_, err := readSeal(dir)
	return err == nil || errors.Is(err, ErrDamaged)
}

// Checked reports whether Check would succeed without reading the files of dir.
func Checked(dir string) bool {
	s, err := readSeal(dir)
	return err == nil && s.isVerified()
}

// Check verifies the files in dir against the checksums in its seal, unless they have been verified since the last
// modification and reboot. One process reads the files, while the others wait for it. The error wraps ErrDamaged if a
// file is corrupt, and fs.ErrNotExist if one is missing.
func Check(ctx context.Context, dir string) error {
	s, err := readSeal(dir)
	if err != nil || s.isVerified() {
		return err
	}
	stamps := openStamps(dir)
	if stamps == nil {
		return s.verify(ctx)
	}
	defer stamps.Close()
	const slowDisk = 20 << 20 // bytes per second
	release, err := flockWithTimeout(ctx, stamps.Name(), time.Duration(10+s.bytes/slowDisk)*time.Second)
	if err != nil {
		return err
	}
	defer release()
	s, err = readSeal(dir)
	if err != nil || s.isVerified() {
		return err
	}
	if err := s.verify(ctx); err != nil {
		return err
	}
	s.addStamp(stamps)
	return nil
}

// openStamps opens the file that records successful verifications of dir: the .seal file, or a fallback file if that
// is read-only. It returns nil if neither can be opened for writing.
func openStamps(dir string) *os.File {
	f, err := os.OpenFile(slashpath.Join(dir, sealName), os.O_RDWR, 0)
	if err == nil {
		return f
	}
	spare := fallbackStampsPath(dir)
	if errors.Is(err, fs.ErrNotExist) || Create(fallbackRoot()) != nil || os.MkdirAll(slashpath.Dir(spare), 0o777) != nil {
		return nil
	}
	f, _ = os.OpenFile(spare, os.O_RDWR|os.O_CREATE, 0o666) // nil if it fails
	return f
}

// addStamp appends s.stamp to f, to record that the files have been verified. Errors are ignored, because the record
// is only an optimization.
func (s *seal) addStamp(f *os.File) {
	text, err := io.ReadAll(f)
	if err != nil {
		return
	}
	end := len(text)
	if bytes.Count(text, []byte("\n")) >= maxStamps {
		end = bytes.IndexByte(text, '\n')
		_ = f.Truncate(int64(end))
	}
	_, _ = f.WriteAt(s.stamp, int64(end))
}

// flockWithTimeout locks the named file until release is called. After timeout it returns without the lock and
// without an error, because the process holding the lock may be suspended.
func flockWithTimeout(ctx context.Context, name string, timeout time.Duration) (release func(), err error) {
	release, err = retryWhileBusy(ctx, timeout, func() (func(), error) { return filelock.TryLockExisting(name, filelock.Exclusive) })
	if err != nil && ctx.Err() != nil {
		release()
		return nil, context.Cause(ctx)
	}
	return release, nil
}

// verify reads every file listed in the seal, and returns an error if a checksum does not match.
func (s *seal) verify(ctx context.Context) error {
	for _, name := range s.names() {
		sum, err := fileChecksum(ctx, slashpath.Join(s.dir, name))
		if err != nil {
			return err
		}
		if sum != s.sums[name] {
			return corruptFileError(slashpath.Join(s.dir, name))
		}
	}
	return nil
}

// fileChecksum returns the CRC-32C of a file, as 8 hexadecimal digits.
func fileChecksum(ctx context.Context, name string) (string, error) {
	f, err := OpenToCheck(name)
	if err != nil {
		return "", err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	var sum uint32
	buffer := make([]byte, min(info.Size()+1, 256<<10))
	for ctx.Err() == nil {
		n, err := f.Read(buffer)
		sum = crc32.Update(sum, castagnoli, buffer[:n])
		if err == io.EOF {
			return fmt.Sprintf("%08x", sum), nil
		} else if err != nil {
			return "", fmt.Errorf("%w: %w", corruptFileError(name), err)
		}
	}
	return "", context.Cause(ctx)
}
