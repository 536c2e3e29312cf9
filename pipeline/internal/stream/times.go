package stream

import "time"

// TimeUnits returns the unit of each column of the files that has times.
func (s *Stream) TimeUnits() map[string]time.Duration { return s.files.TimeUnits() }
