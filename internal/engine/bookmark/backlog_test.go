package bookmark

import "testing"

// RangeStart preserves the row offset of a range that begins in the middle of a file. Resuming at row 0 instead
// would repeat rows that were already delivered.
func TestBacklogStart(t *testing.T) {
	backlog := Backlog{
		Ranges: []FileRange{
			{Pass: 3, From: FileRow{File: 4, Row: 50}, EndFile: 5},
			{Pass: 4, From: FileRow{File: 6, Row: 70}, EndFile: 8},
		},
		Next: Position{Pass: 5, File: 2, Row: 9},
	}
	for i, want := range []Position{
		{RangesLeft: 2, Pass: 3, File: 4, Row: 50},
		{RangesLeft: 1, Pass: 4, File: 6, Row: 70},
		{Pass: 5, File: 2, Row: 9},
	} {
		if got := backlog.RangeStart(i); got != want {
			t.Errorf("Start(%d) = %+v, want %+v", i, got, want)
		}
	}
}
