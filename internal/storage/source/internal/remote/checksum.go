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

// Checksum hashes downloaded data, and compares the result with the value in a response header.
type Checksum struct {
	hash.Hash
	header string
	want   string // the expected checksum, in base64
}

// HeaderCRC32C is a synthetic response header for a base64 CRC-32C. A Store sets it if its server uses a different
// format.
const HeaderCRC32C = "Crc32c"

const headerMD5 = "Content-MD5"

// checksums lists the supported checksum headers and their hash functions, fastest first.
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

// ChecksumOf returns a verifier for the whole-file checksum in the response headers h, or nil if there is no usable
// checksum.
func ChecksumOf(h http.Header) *Checksum {
	for _, c := range checksums {
		want := h.Get(c.header)
		if want == "" || isIgnored(c.header) {
			continue
		}
		// Skip checksums that cannot be verified. Some programs store hex instead of base64. The composite checksum
		// of a multipart upload either ends in "-" and the part count, or is marked only by its type header.
		hash := c.hash()
		sum, err := base64.StdEncoding.DecodeString(want)
		composite := strings.HasPrefix(c.header, "X-Amz-") && h.Get("X-Amz-Checksum-Type") == "COMPOSITE"
		if err == nil && len(sum) == hash.Size() && !composite {
			return &Checksum{hash, c.header, want}
		}
	}
	return nil
}

// isIgnored reports whether the user has disabled the given checksum header with SHARDFEED_IGNORE_CHECKSUMS.
func isIgnored(header string) bool {
	for name := range strings.SplitSeq(os.Getenv("SHARDFEED_IGNORE_CHECKSUMS"), ",") {
		if strings.EqualFold(strings.TrimSpace(name), header) {
			return true
		}
	}
	return false
}

// Check returns an error unless the data written so far matches the expected checksum.
func (c *Checksum) Check() error {
	if got := EncodeSum(c); got != c.want {
		return &checksumMismatch{header: c.header, got: got, want: c.want, downloads: 1}
	}
	return nil
}

// checksumMismatch is the error for a download that does not match the server's checksum.
type checksumMismatch struct {
	header, got, want string
	downloads         int // number of consecutive downloads with the same wrong checksum
}

// countRepeat continues the download count of the earlier mismatch if both downloads had the same checksum. earlier
// may be nil.
func (m *checksumMismatch) countRepeat(earlier *checksumMismatch) {
	if earlier != nil && earlier.got == m.got {
		m.downloads = earlier.downloads + 1
	}
}

// isPermanent reports whether the same mismatch has occurred often enough to stop retrying. Content-MD5 gets one
// attempt fewer than server-computed checksums, because it may be stale: any client can set it, and Azure keeps it
// when a blob changes.
func (m *checksumMismatch) isPermanent() bool {
	return m.downloads > 2 || m.downloads == 2 && m.header == headerMD5
}

func (m *checksumMismatch) Error() string {
	facts := fmt.Sprintf("the stored checksum %s is %s, but the downloaded data has %s", m.header, m.want, m.got)
	advice := "upload the file again, or set SHARDFEED_IGNORE_CHECKSUMS=" + m.header + " to read it without this check"
	switch {
	case !m.isPermanent():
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

// HashOf hashes the content of an upload with h, and returns the sum in base64.
func HashOf(h hash.Hash, content *io.SectionReader) (string, error) {
	n, err := io.Copy(h, io.NewSectionReader(content, 0, content.Size()))
	if err == nil && n < content.Size() {
		err = io.ErrUnexpectedEOF
	}
	if err != nil { // return a PathError, which Try doesn't retry
		return "", &fs.PathError{Op: "read", Path: "the local copy", Err: err}
	}
	return EncodeSum(h), nil
}

// Castagnoli is the CRC-32C table.
var Castagnoli = crc32.MakeTable(crc32.Castagnoli)
