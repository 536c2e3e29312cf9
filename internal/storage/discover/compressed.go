package discover

import (
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/format"
)

// compressionExts lists the extensions by which warnings recognize a compressed file. It is a superset of
// format.CompressionSuffixes, which is used to detect a format from a file name. The lists differ because decompression
// depends on a file's magic bytes, not its name, and because some of these codecs are unsupported.
var compressionExts = slices.Concat(format.CompressionSuffixes[1:], strings.Fields(".gzip .zstd .zlib .zz .deflate .bz2 .xz .lz4"))

// trimCompressionExt removes a compression extension from name. Unlike format.TrimCompression, it recognizes everything
// in compressionExts, ignoring case.
func trimCompressionExt(name string) string {
	if slices.Contains(compressionExts, strings.ToLower(path.Ext(name))) {
		return format.TrimExt(name)
	}
	return format.TrimCompression(name)
}

func isCompressed(name string) bool { return trimCompressionExt(name) != name }
