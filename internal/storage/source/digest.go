package source

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"path/filepath"
	"strings"

	"github.com/shardfeed/shardfeed/internal/files/slashpath"
)

// maxSampledFiles is the maximum number of local paths that Digest returns.
const maxSampledFiles = 1000

// Digest returns a fingerprint of the names, sizes and versions of files, and of their directories relative to Root,
// which may be class labels. It also returns the absolute paths of a sample of the local files.
func Digest(files []File) (sum string, local []string, err error) {
	hash, step := sha256.New(), (len(files)+maxSampledFiles-1)/maxSampledFiles
	var text []byte
	var last [4]string
	var lastDir, absolute string
	for i := range files {
		f := &files[i]
		dir, name := "", f.Name
		if !IsRemote(name) {
			dir, name = filepath.Split(name)
			if dir != lastDir || absolute == "" {
				if absolute, err = slashpath.Abs(dir + "x"); err != nil {
					return "", nil, err
				}
				lastDir, absolute = dir, strings.TrimSuffix(absolute, "x")
			}
			dir = absolute
			if i%step == 0 {
				local = append(local, dir+name)
			}
		}
		text = binary.AppendVarint(text, f.Size)
		for k, field := range [...]string{dir, name, strings.TrimSuffix(f.Below(), name), f.Version()} {
			if field == last[k] { // abbreviate repeated values, since directory paths can be long
				text = append(text, 0)
			} else {
				text, last[k] = append(binary.AppendUvarint(text, uint64(len(field))+1), field...), field
			}
		}
		if len(text) > 16<<10 || i == len(files)-1 {
			hash.Write(text)
			text = text[:0]
		}
	}
	return hex.EncodeToString(hash.Sum(nil)), local, nil
}
