package view

import (
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
)

// This file describes a set in a form that checkpoints store, so that a resumed run can detect a different dataset. A
// description lists the set's properties, which are short strings that each operation adds. If the set has several
// sources, their names follow:
//
//	source 0: 100 rows; source 1: 50 rows; the sources books, code

// namesSeparator precedes the list of source names in the dataset description that is stored in checkpoints.
const namesSeparator = "; the sources "

// Describe returns the description that identifies the dataset in a checkpoint (sampler.Distributed.Data). It is empty
// for a single, unmodified table whose format was detected automatically.
func (s *Set) Describe() string {
	properties := s.savedProperties()
	if len(properties) < 2 { // a table starts with one property, its number of rows, and each operation adds more
		return ""
	}
	names := s.Paths()
	if len(names) == 1 {
		return strings.Join(properties, "; ")
	}
	return strings.Join(properties, "; ") + namesSeparator + strings.Join(names, ", ")
}

// Properties returns the strings that identify the dataset in a checkpoint, such as "100 rows". Each operation on the
// dataset adds at least one.
func (s *Set) Properties() []string {
	if s.properties == nil { // the user's data in pipeline.New records no properties
		return []string{fmt.Sprintf("%d rows", s.numSamples)}
	}
	return s.savedProperties()
}

// Paths returns a short name for each table, which stays the same if the dataset is moved.
func (s *Set) Paths() (names []string) {
	for _, t := range s.tables() {
		names = append(names, shortName(t.name))
	}
	return names
}

// genericName matches the parts of a path that don't distinguish one source from another: an empty part, "data",
// "train", "index" with any extension, and any part that contains a glob character or a hash of 16 hex digits.
var genericName = lazy.Regexp(`^(|data|train|index(\..*)?)$|[*?\[{]|[0-9a-f]{16}`)

// shortName returns the last distinctive element of a path, which stays the same if the dataset is moved. For example,
// "/mnt/books/train/*.parquet" yields "books".
func shortName(path string) string {
	if drive := filepath.VolumeName(path); strings.HasSuffix(drive, ":") { // C:/data is named like /data
		path = path[len(drive):]
	}
	for _, name := range slices.Backward(strings.Split(strings.ToValidUTF8(path, "_"), "/")) {
		if !genericName().MatchString(name) {
			return name
		}
	}
	return "data"
}

// SplitDescription parses the result of Set.Describe into the values of Set.Properties and Set.Paths.
func SplitDescription(description string) (properties, paths []string) {
	text, names, found := strings.Cut(description, namesSeparator)
	if found {
		paths = strings.Split(names, ", ")
	}
	return strings.Split(text, "; "), paths
}

// description is the parsed form of the text that identifies a dataset in a checkpoint.
type description struct {
	properties string // strings such as "100 rows", separated by "; "
	names      string // the names of the sources, separated by ", "; empty for a single source
}

func parseDescription(text string) description {
	properties, names, _ := strings.Cut(text, namesSeparator)
	return description{properties: properties, names: names}
}

// CheckDescription compares the dataset with savedText, the description stored in a checkpoint. It returns an error if
// the properties differ.
//
// compareNames is for sources that no fingerprint identifies. Reordered names are then an error too. Renamed sources
// cause only a warning, because the files may simply have moved.
func (s *Set) CheckDescription(savedText string, compareNames bool, warn func(string)) error {
	saved, current := parseDescription(savedText), parseDescription(s.Describe())
	namesChanged := compareNames && saved.names != current.names
	reordered := namesChanged && equalIgnoringOrder(strings.Split(saved.names, ", "), strings.Split(current.names, ", "))
	if reordered {
		return differentDatasetError("the sources "+saved.names, "the same sources in the order "+current.names)
	}
	if saved.properties != current.properties {
		return differentDatasetError(saved.differenceFrom(current), current.differenceFrom(saved))
	}
	if namesChanged {
		warn(fmt.Sprintf("the source names have changed from %s to %s since the state was saved; "+
			"resuming anyway because their sizes match", saved.names, current.names))
	}
	return nil
}

func differentDatasetError(expected, actual string) error {
	return fmt.Errorf("sampler: the saved state is from a different dataset: expected [%s], but got [%s]; "+
		"use the original dataset, or start a new run", expected, actual)
}

// differenceFrom returns the parts of d that differ from other, for an error message.
func (d description) differenceFrom(other description) string {
	difference := propertiesNotIn(d.properties, other.properties)
	bothHaveNames := d.names != "" && other.names != ""
	if bothHaveNames && d.names != other.names {
		difference += namesSeparator + d.names
	}
	return difference
}

// propertiesNotIn takes two semicolon-separated lists of dataset properties and returns up to 8 entries that appear
// only in the first, for an error message. If there are none, it returns the whole first list.
func propertiesNotIn(list, other string) string {
	if list == "" { // Describe's result for a table without operations
		return "all rows of one source"
	}
	others := strings.Split(other, "; ")
	missing := slices.DeleteFunc(strings.Split(list, "; "), func(entry string) bool { return slices.Contains(others, entry) })
	if len(missing) == 0 {
		return list
	}
	return strings.Join(missing[:min(8, len(missing))], "; ")
}

// Version returns a hash that changes whenever the dataset's contents change. See shards.Table.Version.
func (s *Set) Version() string {
	text := s.Describe()
	for _, t := range s.tables() {
		if t.Table != nil { // nil for the user's data in pipeline.New, which has no version
			text += t.Version() + t.lossMask + strings.Join(t.keepColumns, " ")
		}
	}
	return fmt.Sprintf("%.16x", sha256.Sum256([]byte(text)))
}
