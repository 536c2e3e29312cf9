package discover

import (
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/shards/internal/format"
)

// compressionExts has the extensions that warnings use to recognize a compressed file. It has more than
// format.Compressions, which decides the format of a name: a file is decompressed by its first bytes,
// regardless of its name, and we can't decompress all of these.
var compressionExts = slices.Concat(format.Compressions[1:], strings.Fields(".gzip .zstd .zlib .zz .deflate .bz2 .xz .lz4"))

// uncompressed is format.Uncompressed for all of compressionExts, also in capitals.
func uncompressed(name string) string {
	if slices.Contains(compressionExts, strings.ToLower(path.Ext(name))) {
		return format.TrimExt(name)
	}
	return format.Uncompressed(name)
}

func isCompressed(name string) bool { return uncompressed(name) != name }
