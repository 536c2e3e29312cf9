// Package fingerprint identifies the files of a dataset in a saved position, so that a resume can tell whether they
// have changed.
//
// A fingerprint ignores directories, timestamps and URL signatures, so a copy of the files matches the original. Its
// size does not depend on the number of files. It is stored as a prefix of sampler.Cursor.Order:
//
//	files/1(3:24:5d0c11aa:09af3b21:77e01c4d:c2b8e190) over keyed/1(24)
//
// Version 2 adds an entry for each time column and each matrix (see [Meaning]). Without them, version 1 is written.
//
// The text and all hashes are a stored format. Two fingerprints of the same files can differ as text, because the
// contents of remote files are unknown, so compare them with Mismatch.
package fingerprint

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

const (
	formatName   = "files/"
	formatStart  = formatName + "1("
	formatStart2 = formatName + "2(" // replaces formatStart if there are Files.Meanings
	formatEnd    = ") over "
	noFiles      = "-"        // stands for a source whose files are unknown
	selectionKey = "select="  // precedes Files.Selection
	processKey   = "process=" // Python adds and reads this entry; see _data/fingerprints.py
)

// Files is the fingerprint of all sources of a run. The zero value means that nothing is known, as in the cursors that
// migrate.go handles.
type Files struct {
	Sources     []Source  // indexed by the source's ID in the run
	Selection   string    // a hash of pipeline.Config.Select, or "" if that is nil
	IsCorrected bool      // whether the sources have a correction that affects v0.13.0
	Meanings    []Meaning // the meanings of the time columns and matrices; nil if they are unknown
}

// Source is the fingerprint of the files of one source. The zero value means that the files are unknown.
type Source struct {
	files    int    // the number of files
	rows     int    // the number of rows before any selection or packing; 0 for a stream
	sizes    string // a hash of the files' sizes, in order
	contents string // a hash of excerpts of the files, or "" if they were not read
	names    string // a hash of the base names
	stems    string // a hash of the relative paths without their extensions
	classes  []columnClasses
}

// IsKnown reports whether s describes any files.
func (s Source) IsKnown() bool { return s.files > 0 }

// IsKnown reports whether f describes any files or a selection.
func (f Files) IsKnown() bool {
	return f.Selection != "" || slices.ContainsFunc(f.Sources, Source.IsKnown)
}

// Source returns the fingerprint of the source with the given ID, or the zero Source if f has none.
func (f Files) Source(id int) Source {
	if id >= len(f.Sources) {
		return Source{}
	}
	return f.Sources[id]
}

// Mismatch describes how current differs from saved, as in "the sizes of the files differ". It returns "" if the two
// describe the same files, or if either is unknown.
func (saved Source) Mismatch(current Source) string {
	switch {
	case !saved.IsKnown() || !current.IsKnown():
		return ""
	case saved.files != current.files:
		return fmt.Sprintf("the number of files is %d instead of %d", current.files, saved.files)
	case saved.sizes != current.sizes && saved.rows != current.rows:
		return fmt.Sprintf("the sizes of the files differ, and their length has changed from %d to %d rows", saved.rows, current.rows)
	case saved.sizes != current.sizes:
		return "the sizes of the files differ"
	case saved.contents != "" && current.contents != "":
		if saved.contents != current.contents {
			return "the contents or the order of the files differ"
		}
	case saved.names != current.names:
		return "the names of the files differ"
	}
	return ""
}

// Mismatch describes the first difference between the sources or selections of saved and current, or returns "".
func (saved Files) Mismatch(current Files) string {
	if saved.IsKnown() && saved.Selection != current.Selection {
		return "the selected rows differ"
	}
	for id, source := range saved.Sources {
		mismatch := source.Mismatch(current.Source(id))
		if mismatch != "" && len(saved.Sources) > 1 {
			return fmt.Sprintf("in source %d, %s", id, mismatch)
		} else if mismatch != "" {
			return mismatch
		}
	}
	return ""
}

// Prefix returns the text that precedes the rest of a cursor's Order. It is empty if nothing is known.
func (f Files) Prefix() string {
	if !f.IsKnown() && !f.IsCorrected {
		return ""
	}
	var entries []string
	for _, source := range f.Sources {
		entries = append(entries, source.encode())
	}
	start := formatStart
	for _, meaning := range f.Meanings {
		start, entries = formatStart2, append(entries, meaning.encode())
	}
	if f.Selection != "" {
		entries = append(entries, selectionKey+f.Selection)
	}
	if f.IsCorrected {
		entries = append(entries, correctedEntry)
	}
	return start + strings.Join(entries, " ") + formatEnd
}

func (s Source) encode() string {
	if !s.IsKnown() {
		return noFiles
	}
	fields := []string{strconv.Itoa(s.files), strconv.Itoa(s.rows), s.sizes, s.contents, s.names, s.stems}
	for _, column := range s.classes {
		fields = append(fields, column.encode())
	}
	return strings.Join(fields, ":")
}

// Cut splits the Order of a cursor into its fingerprint and the rest. An order without a fingerprint yields the zero
// Files.
func Cut(order string) (f Files, rest string, err error) {
	if !strings.HasPrefix(order, formatName) {
		return f, order, nil
	}
	text, isKnownVersion := strings.CutPrefix(order, formatStart)
	if !isKnownVersion {
		text, isKnownVersion = strings.CutPrefix(order, formatStart2)
	}
	if !isKnownVersion {
		return f, "", fmt.Errorf("sampler: the saved state is from a newer version of shardfeed (unsupported format %.10q); upgrade shardfeed", order)
	}
	text, rest, ok := strings.Cut(text, formatEnd)
	if ok {
		f, ok = decodeFiles(text)
	}
	if !ok {
		return Files{}, "", fmt.Errorf("sampler: the saved state is corrupt: invalid fingerprint of the files in %.60q", order)
	}
	return f, rest, nil
}

// Trim returns order without its fingerprint. It returns an order with an invalid fingerprint unchanged.
func Trim(order string) string {
	if _, rest, err := Cut(order); err == nil {
		return rest
	}
	return order
}

func decodeFiles(text string) (f Files, ok bool) {
	for entry := range strings.FieldsSeq(text) {
		if selection, found := strings.CutPrefix(entry, selectionKey); found {
			f.Selection = selection
		} else if entry == correctedEntry {
			f.IsCorrected = true
		} else if meaning, found := decodeMeaning(entry); found {
			f.Meanings = append(f.Meanings, meaning)
		} else if !strings.HasPrefix(entry, processKey) {
			source, ok := decodeSource(entry)
			if !ok {
				return f, false
			}
			f.Sources = append(f.Sources, source)
		}
	}
	return f, true
}

func decodeSource(entry string) (s Source, ok bool) {
	const fixedFields = 6
	fields := strings.Split(entry, ":")
	if len(fields) < fixedFields {
		return s, entry == noFiles
	}
	s = Source{sizes: fields[2], contents: fields[3], names: fields[4], stems: fields[5]}
	s.files, _ = strconv.Atoi(fields[0]) // the last line checks both numbers
	s.rows, _ = strconv.Atoi(fields[1])
	for _, field := range fields[fixedFields:] {
		s.classes = append(s.classes, decodeClasses(field))
	}
	return s, s.encode() == entry
}
