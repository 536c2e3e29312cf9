// Package note defines what storage reports about a dataset besides its rows: warnings, doubts about its files, and
// corrections of earlier releases.
//
// Code that finds or reads files receives a [Sink] as a parameter or a field, and adds notes to it. Code that treats some
// notes specially looks at their [Kind], and never at their text.
package note

import "github.com/shardfeed/shardfeed/internal/rows/correction"

// Kind says what a note means, and so who handles it.
type Kind int

// The kinds of notes. The user sees all of them as warnings, unless stated otherwise. Notes are stored as text, so
// migrate.go must recognize each kind that a format reports.
const (
	KindWarning Kind = iota
	// KindMismatch reports that a file is inconsistent with its header or index. Verify counts the file as bad.
	KindMismatch
	// KindDottedName reports that a dot in a file name has cut off the key of a sample, which may explain null values.
	KindDottedName
	// KindDoubt reports a [Doubt] that does not stop the search, because the files were chosen already.
	KindDoubt
	// KindCorrection reports a correction. It becomes part of the dataset's traits, and is not shown as a warning.
	KindCorrection
)

// A Note is one finding about a dataset.
type Note struct {
	Kind       Kind
	File       string                // the file or directory that a mismatch or doubt concerns
	Text       string                // the complete message for the user; empty for a correction
	Correction correction.Correction // set only for KindCorrection
}

// Mismatch returns the note that file is inconsistent with the header or index named by metadata. The file's rows are
// still read, because saved states rely on them.
func Mismatch(file, metadata, detail string) Note {
	return Note{Kind: KindMismatch, File: file, Text: file + mismatchPhrase + metadata + ": " + detail + "; copy the data again"}
}

// DottedName returns the note that dots in file names have caused problem.
func DottedName(problem string) Note {
	return Note{Kind: KindDottedName, Text: problem + ": " + FirstDotAdvice}
}

// NeededAtOpen returns the notes from reading rows that must be repeated whenever the dataset is opened, even if those
// rows are never read again.
func NeededAtOpen(notes []Note) (needed []Note) {
	for _, n := range notes {
		if n.Kind == KindMismatch || n.Kind == KindCorrection {
			needed = append(needed, n)
		}
	}
	return needed
}

// Corrections returns the corrections among notes.
func Corrections(notes []Note) (all []correction.Correction) {
	for _, n := range notes {
		if n.Kind == KindCorrection {
			all = append(all, n.Correction)
		}
	}
	return all
}
