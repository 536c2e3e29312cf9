package note

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/shardfeed/shardfeed/internal/rows/correction"
)

// A Sink receives the notes of a call, possibly from several goroutines at once. Either function may be nil.
//
// The notes from Format.Open and Part.Read are deduplicated, and are replayed when the rows are later read from the
// cache. If Part.Read fails, its notes are dropped.
type Sink struct {
	Receive func(Note)
	// Skipped is called with the error of each bad row that is skipped, every time the row is read.
	Skipped func(error)
}

// Discard ignores all notes.
var Discard Sink

// Add reports notes.
func (s Sink) Add(notes ...Note) {
	if s.Receive == nil {
		return
	}
	for _, n := range notes {
		s.Receive(n)
	}
}

// Warn reports a warning.
func (s Sink) Warn(text string) { s.Add(Note{Text: text}) }

// Warnf reports a warning that is formatted as by fmt.Sprintf.
func (s Sink) Warnf(format string, args ...any) { s.Warn(fmt.Sprintf(format, args...)) }

// Correct reports that corrections, which come from the table in package correction, apply to the dataset.
func (s Sink) Correct(corrections ...correction.Correction) {
	for _, c := range corrections {
		s.Add(Note{Kind: KindCorrection, Correction: c})
	}
}

// Redirect returns a sink that passes its notes to receive instead of s. Skipped rows are still reported to s.
func (s Sink) Redirect(receive func(Note)) Sink { return Sink{receive, s.Skipped} }

// Collect is like Redirect, but keeps the notes. collected returns those received so far, sorted and deduplicated.
func (s Sink) Collect() (_ Sink, collected func() []Note) {
	var mu sync.Mutex
	byText := map[string]Note{}
	receive := func(n Note) {
		mu.Lock()
		defer mu.Unlock()
		byText[n.String()] = n
	}
	return s.Redirect(receive), func() []Note {
		mu.Lock()
		defer mu.Unlock()
		return slices.SortedFunc(maps.Values(byText), Compare)
	}
}

// Show returns a sink that passes the text of each note to warn, except for corrections.
func Show(warn func(message string)) Sink {
	return Sink{Receive: func(n Note) {
		if n.Kind != KindCorrection {
			warn(n.Text)
		}
	}}
}
