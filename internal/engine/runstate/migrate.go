package runstate

import (
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/shardfeed/shardfeed/internal/encoding/stabletext"
	"github.com/shardfeed/shardfeed/internal/engine/view"
)

// releasedFiles identifies the first Count files of a mixture's source in a state from before v0.13.0. Later states
// use package fingerprint instead. The zero value means that the files are unknown.
type releasedFiles struct {
	Count   int    `json:"count"`
	Hash    string `json:"hash"`              // a hash of the file names and sizes
	Excerpt string `json:"excerpt,omitempty"` // a hash of some bytes of the first file, if it is local
}

// fingerprintFiles returns a fingerprint of the first maxFiles files in s, or of all files if there are fewer.
func fingerprintFiles(s *view.Set, maxFiles int) (f releasedFiles) {
	hash := sha256.New()
	for _, table := range s.Tables() {
		for name, size := range table.Files() {
			if f.Count == maxFiles {
				break
			}
			stabletext.Fprintf(hash, "%q %d\n", name, size)
			f.Count++
		}
	}
	if f.Count > 0 {
		f.Hash = fmt.Sprintf("%.6x", hash.Sum(nil))
		f.Excerpt = hashExcerpt(s)
	}
	return f
}

// hashExcerpt hashes 4 KiB from both the start and the middle of the first file in s, to distinguish datasets whose
// files have the same names and sizes. It returns "" if the file is remote or unreadable.
func hashExcerpt(s *view.Set) string {
	table := s.Tables()[0]
	if table.Remote() {
		return ""
	}
	first := table.Origin().Files[0]
	file, err := os.Open(first.Path) // fails for a dataset that was opened from an index, which has no path
	if err != nil {
		return ""
	}
	defer file.Close()
	hash := sha256.New()
	for _, offset := range []int64{0, first.Size / 2} {
		if _, err := io.Copy(hash, io.NewSectionReader(file, offset, 4096)); err != nil {
			return ""
		}
	}
	return fmt.Sprintf("%.6x", hash.Sum(nil))
}

// differsFrom reports whether the first f.Count files in s do not match the fingerprint. It returns false if f is the
// zero value.
func (f releasedFiles) differsFrom(s *view.Set) bool {
	if f.Count == 0 {
		return false
	}
	other := fingerprintFiles(s, f.Count)
	if f.Hash != other.Hash {
		return true
	}
	bothHaveExcerpts := f.Excerpt != "" && other.Excerpt != ""
	return bothHaveExcerpts && f.Excerpt != other.Excerpt
}

// checkReleasedFiles compares a source's files with a state from before v0.13.0. It returns an error if both the files
// and their paths differ. If only the files differ, it just warns, since they may have been rewritten with the same
// rows.
func (r *reconciler) checkReleasedFiles(id int, saved, current Source, set *view.Set) error {
	filesChanged := saved.Files.differsFrom(set) // files appended after the saved ones do not count
	if !filesChanged {
		return nil
	}
	if hasMoved(saved, current) {
		return fmt.Errorf("%s refers to different files than when the state was saved (saved: %s, current: %s); "+
			"restore the original path, and add the different data to the mixture as a new source",
			saved.label(id), strings.Join(saved.Paths, ", "), strings.Join(current.Paths, ", "))
	}
	r.warnInexact("the files of %s have changed since the state was saved; "+
		"resuming on the assumption that they contain the same rows", saved.label(id))
	return nil
}
