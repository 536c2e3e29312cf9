package array

import (
	"path"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/fault"
	"github.com/shardfeed/shardfeed/internal/files/splitname"
)

// annotationWords lists the words that end the name of a file which describes the tokens of another file.
var annotationWords = []string{"label", "labels", "targets", "mask", "masks", "offsets", "lengths", "position", "positions", "segment"}

// isAnnotation reports whether a file is named like labels.npy, attention_mask_0.bin or position_ids.npy.
func isAnnotation(name string) bool {
	words := strings.Fields(splitname.Topic(path.Base(name)))
	words = slices.DeleteFunc(words, func(word string) bool { return word == "ids" || word == "document" }) // Megatron appends "document"
	return len(words) > 0 && slices.Contains(annotationWords, words[len(words)-1])
}

// checkNoAnnotations returns an error if some of files contain the labels or masks of the others. Equal lengths are no
// evidence of that, because the shards of a corpus usually have equal lengths too.
func checkNoAnnotations(files []*tokenFile) error {
	annotation := slices.IndexFunc(files, func(f *tokenFile) bool { return isAnnotation(f.Name) })
	tokens := slices.IndexFunc(files, func(f *tokenFile) bool { return !isAnnotation(f.Name) })
	if annotation < 0 || tokens < 0 {
		return nil
	}
	return files[annotation].Err(fault.Optionf("the file's name says that it has labels, masks or positions, but it would be read as more tokens "+
		"beside %s; open only the token files, by name or with a pattern, or rename the file if it does contain tokens", files[tokens].Name))
}
