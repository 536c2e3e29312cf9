package source

import (
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/storage/source/internal/glob"
)

var (
	auxiliaryExts = strings.Fields(`.md .rst .bib .cff .py .pyc .ipynb .sh .go .r .yaml .yml .toml .cfg .ini .log .lock .dvc
		.crc .md5 .sha1 .sha256 .sig .index`)
	auxiliaryStems = strings.Fields("readme license licence copying notice citation changelog authors makefile dockerfile md5sums sha256sums checksums")
)

// IsAuxiliary reports whether the base name of a file identifies it as documentation, source code, configuration, a
// checksum or an index. Any other file may contain data.
func IsAuxiliary(name string) bool {
	name = strings.ToLower(name)
	ext := path.Ext(name)
	if ext == "" || ext == ".txt" {
		return slices.Contains(auxiliaryStems, strings.TrimSuffix(name, ext))
	}
	return slices.Contains(auxiliaryExts, ext)
}

// IsHidden reports whether [List] skips the file at the path rel below a listed directory.
func IsHidden(rel string) bool { return !glob.Pattern{}.Selects(rel) }
