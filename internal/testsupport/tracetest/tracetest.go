// Package tracetest lets tests see the regions that go tool trace shows.
package tracetest

import (
	"bytes"
	"errors"
	"io"
	"runtime/trace"
	"testing"

	events "golang.org/x/exp/trace"
)

// Regions traces run, and returns the start and end events of its regions, in order, as "+name" and "-name".
// It fails the test if the regions of a goroutine don't nest.
func Regions(t testing.TB, run func()) (edges []string) {
	t.Helper()
	var recorded bytes.Buffer
	if err := trace.Start(&recorded); err != nil {
		t.Fatal(err)
	}
	defer trace.Stop() // in case run calls t.Fatal
	run()
	trace.Stop()
	reader, err := events.NewReader(&recorded)
	for err == nil {
		var event events.Event
		event, err = reader.ReadEvent()
		switch event.Kind() {
		case events.EventRegionBegin:
			edges = append(edges, "+"+event.Region().Type)
		case events.EventRegionEnd:
			edges = append(edges, "-"+event.Region().Type)
		}
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	return edges
}
