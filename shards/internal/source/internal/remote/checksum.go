package remote

import (
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"io/fs"
	"net/http"
	"os"
	"strings"

	"github.com/minio/crc64nvme"
)

// Checksum computes a checksum, and knows what it has to be.
type Checksum struct {
	hash.Hash
	header string
	want   string // in base64
}

// HeaderCRC32C is set by stores whose own header has another form.
const HeaderCRC32C = "Crc32c"

const headerMD5 = "Content-MD5"

// checksums are the headers of S3 and HTTP, the fastest first.
var checksums = []struct {
	header string
	hash   func() hash.Hash
}{
	{HeaderCRC32C, func() hash.Hash { return crc32.New(Castagnoli) }},
	{"X-Amz-Checksum-Crc32c", func() hash.Hash { return crc32.New(Castagnoli) }},
	{"X-Amz-Checksum-Crc32", func() hash.Hash { return crc32.NewIEEE() }},
	{"X-Amz-Checksum-Crc64nvme", func() hash.Hash { return crc64nvme.New() }},
	{"X-Amz-Checksum-Sha256", sha256.New},
	{headerMD5, md5.New},
}

// ChecksumOf returns the checksum of the whole file in the header of a response,
// or nil.
func ChecksumOf(h http.Header) *Checksum {
	for _, c := range checksums {
		want := h.Get(c.header)
		if want == "" || isIgnored(c.header) {
			continue
		}
		// Some programs store hexadecimal digits. A checksum of the checksums of parts ends in - and
		// their number, or only has this type.
		hash := c.hash()
		sum, err := base64.StdEncoding.DecodeString(want)
		composite := strings.HasPrefix(c.header, "X-Amz-") && h.Get("X-Amz-Checksum-Type") == "COMPOSITE"
		if err == nil && len(sum) == hash.Size() && !composite {
			return &Checksum{hash, c.header, want}
		}
	}
	return nil
}

// isIgnored reports whether the user has turned off the checksum in a header.
func isIgnored(header string) bool {
	for name := range strings.SplitSeq(os.Getenv("SHARDFEED_IGNORE_CHECKSUMS"), ",") {
		if strings.EqualFold(strings.TrimSpace(name), header) {
			return true
		}
	}
	return false
}

// Check returns an error unless the bytes so far have the stored checksum.
func (c *Checksum) Check() error {
	if got := EncodeSum(c); got != c.want {
		return &checksumMismatch{header: c.header, got: got, want: c.want, downloads: 1}
	}
	return nil
}

// checksumMismatch is the error for a download that doesn't have the stored checksum.
type checksumMismatch struct {
	header, got, want string
	downloads         int // in a row that had these bytes; Try counts them
}

// follows counts the downloads of an earlier error, if they had the same bytes.
func (m *checksumMismatch) follows(earlier *checksumMismatch) {
	if earlier != nil && earlier.got == m.got {
		m.downloads = earlier.downloads + 1
	}
}

// settled reports whether another download would fail the same way. Any program can set Content-MD5, and Azure keeps
// it when a blob changes. Stores compute the other checksums themselves, so those get one more try.
func (m *checksumMismatch) settled() bool {
	return m.downloads > 2 || m.downloads == 2 && m.header == headerMD5
}

func (m *checksumMismatch) Error() string {
	facts := fmt.Sprintf("the stored checksum %s is %s, but the downloaded data has %s", m.header, m.want, m.got)
	advice := "upload the file again, or set SHARDFEED_IGNORE_CHECKSUMS=" + m.header + " to read it without this check"
	switch {
	case !m.settled():
		return fmt.Sprintf("data was corrupted in transit: %s; if this happens again, the stored checksum may be wrong; %s",
			facts, advice)
	case m.header == headerMD5:
		return fmt.Sprintf("%s in %d downloads, so the stored checksum is stale, "+
			"unless the data is corrupted in transit every time; %s", facts, m.downloads, advice)
	default:
		return fmt.Sprintf("data was corrupted in transit or in storage: %s in %d downloads; %s", facts, m.downloads, advice)
	}
}

// EncodeSum returns the sum of h in base64.
func EncodeSum(h hash.Hash) string { return base64.StdEncoding.EncodeToString(h.Sum(nil)) }

// HashOf returns the hash of content that is to be written, in base64.
func HashOf(h hash.Hash, content *io.SectionReader) (string, error) {
	n, err := io.Copy(h, io.NewSectionReader(content, 0, content.Size()))
	if err == nil && n < content.Size() {
		err = io.ErrUnexpectedEOF
	}
	if err != nil { // Try doesn't repeat a PathError
		return "", &fs.PathError{Op: "read", Path: "the local copy", Err: err}
	}
	return EncodeSum(h), nil
}

// Castagnoli is the table of CRC-32C.
var Castagnoli = crc32.MakeTable(crc32.Castagnoli)
