package fingerprint

import (
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// This file records the numbering of classes and categories, so that new files cannot silently change what a label
// means.

const (
	// maxDroppedClasses is the number of classes that may disappear from the end of a column's list. Such a change
	// renumbers no class, but recognizing it takes a hash for each shorter list.
	maxDroppedClasses = 3
	classHashDigits   = 6
)

// columnClasses is the fingerprint of the class or category names of one column.
type columnClasses struct {
	column string // a hash of the column's name
	count  int    // the number of classes
	hashes string // the hashes of the first count, count-1, ... names, with classHashDigits digits each
}

func (c columnClasses) encode() string { return fmt.Sprintf("%s.%d.%s", c.column, c.count, c.hashes) }

// decodeClasses is the inverse of encode. If text is invalid, the result encodes to a different text.
func decodeClasses(text string) (c columnClasses) {
	c.column, text, _ = strings.Cut(text, ".")
	text, c.hashes, _ = strings.Cut(text, ".")
	count, _ := strconv.Atoi(text)
	c.count = max(0, count)
	return c
}

// hashNames returns a short hash of a list of names.
func hashNames(names ...string) string {
	hash := sha256.New()
	for _, name := range names {
		_, _ = io.WriteString(hash, name+"\x00") // writing to a hash cannot fail
	}
	return fmt.Sprintf("%.*x", classHashDigits/2, hash.Sum(nil))
}

// hashClasses returns the fingerprints of the class names of each column, sorted by column.
func hashClasses(classes map[string][]string) (all []columnClasses) {
	for _, column := range slices.Sorted(maps.Keys(classes)) {
		names := classes[column]
		c := columnClasses{column: hashNames(column), count: len(names)}
		for dropped := range min(maxDroppedClasses+1, len(names)) {
			c.hashes += hashNames(names[:len(names)-dropped]...)
		}
		all = append(all, c)
	}
	return all
}

// keepsNumbers reports whether each number that both c and names use stands for the same class.
func (c columnClasses) keepsNumbers(names []string) bool {
	shared := min(c.count, len(names))
	dropped := c.count - shared
	if dropped > maxDroppedClasses {
		return false
	}
	offset := min(dropped*classHashDigits, len(c.hashes))
	return shared == 0 || strings.HasPrefix(c.hashes[offset:], hashNames(names[:shared]...))
}

// renumberedColumn returns the first column in current whose classes have other numbers than in saved, or "".
func renumberedColumn(saved []columnClasses, current map[string][]string) string {
	for _, column := range slices.Sorted(maps.Keys(current)) {
		key := hashNames(column)
		i := slices.IndexFunc(saved, func(c columnClasses) bool { return c.column == key })
		if i >= 0 && !saved[i].keepsNumbers(current[column]) {
			return column
		}
	}
	return ""
}
