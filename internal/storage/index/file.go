package index

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/files/disk"
	"github.com/shardfeed/shardfeed/internal/storage/columns/histogram"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

const (
	magic   = "shardfeed-index "
	version = "1"
	maxSize = 1 << 30 // maximum size of the uncompressed JSON, in bytes
)

// corruptMagicHeader matches the header line of an index file even if its magic string is corrupt.
var corruptMagicHeader = lazy.Regexp(`^(?s:.{0,20}) sha256:[0-9a-f]{64}( lengths:\d+)?\n\x1f`)

// HasHeader reports whether head, the first bytes of a file, looks like the start of an index. The index may still be
// corrupt.
func HasHeader(head []byte) bool {
	return bytes.HasPrefix(head, []byte(magic)) || corruptMagicHeader().Match(head)
}

// Encode validates x and serializes it in the index file format.
func (x *Index) Encode() ([]byte, error) {
	text, err := json.Marshal(x)
	if err = errors.Join(err, x.validate()); err != nil {
		return nil, err
	} else if len(text) > maxSize {
		return nil, fmt.Errorf("too many files for an index (%d); combine them into shards with shardfeed convert", len(x.Files.Names))
	}
	content := compressWithHeader(text)
	if lengths := histogram.Format(x.Lengths); lengths != nil {
		content = append(bytes.Replace(content, []byte("\n"), fmt.Appendf(nil, " lengths:%d\n", len(lengths)), 1), lengths...)
	}
	return content, nil
}

// compressWithHeader gzips the JSON text and prepends the header line, which contains the magic string, version and
// checksum.
func compressWithHeader(text []byte) []byte {
	var body bytes.Buffer
	z := gzip.NewWriter(&body)
	z.Write(text) // writing to a bytes.Buffer cannot fail
	z.Close()
	return fmt.Appendf(nil, "%s%s sha256:%x\n%s", magic, version, sha256.Sum256(body.Bytes()), body.Bytes())
}

// Read reads the index file f and locates its data files. A remote index is cached, for other ranks and for offline
// use.
func Read(ctx context.Context, f source.File) (*Index, error) {
	key := f
	key.Name += "#whole" // the plain name is the cache key for the file's first bytes
	var x *Index
	content, err := source.Head(ctx, key, func() ([]byte, error) {
		r, err := source.OpenSequential(ctx, f)
		if err != nil {
			return nil, err
		}
		defer r.Close()
		content, err := readHeaderAndBody(r, f.Name, f.Size)
		if err == nil { // validate first, so that a corrupt index is not cached
			x, err = decode(f.Name, content)
		}
		return content, err
	})
	if err == nil && x == nil {
		x, err = decode(f.Name, content)
	}
	if err != nil {
		return nil, err
	}
	x.File = f
	x.Located, err = source.NewLocator(&x.Files, f)
	return x, err
}

// ErrNotIndex is returned by ReadFile if the file cannot be opened or is not an index.
var ErrNotIndex = errors.New("not an index file")

// ReadFile reads a local index file. Unlike Read, it does not locate the data files.
func ReadFile(name string) (*Index, error) {
	f, err := disk.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if head, err := io.ReadAll(io.NewSectionReader(f, 0, 256)); err != nil {
		return nil, err
	} else if !HasHeader(head) {
		return nil, ErrNotIndex
	}
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	content, err := readHeaderAndBody(f, name, info.Size())
	if err != nil {
		return nil, err
	}
	return decode(name, content)
}

var firstLine = lazy.Regexp(`^` + magic + `(\d{1,9}) `)

func decode(name string, content []byte) (*Index, error) {
	line, body, _ := bytes.Cut(content, []byte("\n"))
	if m := firstLine().FindSubmatch(line); m != nil && string(m[1]) != version {
		return nil, fmt.Errorf("%s: the index has unsupported version %s (expected %s); "+
			"upgrade shardfeed, or run shardfeed index again", name, m[1], version)
	}
	x := &Index{Sum: fmt.Sprintf("%x", sha256.Sum256(body))}
	line, x.lengthsSize = cutLengths(line)
	err := errors.New("checksum mismatch")
	if string(line) == magic+version+" sha256:"+x.Sum {
		err = x.parse(body)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: the index is corrupt: %v; copy it again, or run shardfeed index again", name, err)
	}
	return x, nil
}

func (x *Index) parse(body []byte) error {
	z, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return err
	}
	size := int64(binary.LittleEndian.Uint32(body[len(body)-4:])) // the gzip trailer ends with the uncompressed size
	if size > min(maxSize, 1100*int64(len(body))) {
		return fmt.Errorf("the index file declares an implausibly large uncompressed size (%d bytes)", size)
	}
	text := make([]byte, size)
	if _, err := io.ReadFull(z, text); err != nil {
		return err
	}
	x.preallocate(min(bytes.Count(text, []byte(`","`))/2+2, 1<<22)) // each file contributes two strings: a name and a version
	if err := json.Unmarshal(text, x); err != nil {
		return err
	}
	if err := x.validate(); err != nil {
		return err
	}
	x.migrate()
	return nil
}

// preallocate reserves slice capacity for about n files. Growing the slices during decoding would allocate five times
// as much memory.
func (x *Index) preallocate(n int) {
	v, t := &x.Files, &x.Flat
	v.Names = make([]string, 0, n)
	v.Versions = make([]string, 0, n)
	v.Sizes = make([]int64, 0, n)
	v.Depths = make([]int, 0, n)
	v.Sums = make([]uint32, 0, n)
	v.Tails = make([]uint32, 0, n)
	t.Shards = make([]int, 0, n)
	t.Parts = Parts{make([]int, 0, n), make([]int, 0, n), make([]int64, 0, n)}
}
