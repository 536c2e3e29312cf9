// Package timeunit defines the column type time[UNIT], such as time[us], which sets the unit of dates, times and
// durations in batches.
//
// The names of the units are NumPy's. They are a stored format, because saved positions contain them.
package timeunit

import (
	"errors"
	"slices"
	"strings"
	"time"
)

var units = map[string]time.Duration{
	"W": 7 * 24 * time.Hour, "D": 24 * time.Hour, "h": time.Hour, "m": time.Minute,
	"s": time.Second, "ms": time.Millisecond, "us": time.Microsecond, "ns": time.Nanosecond,
}

// typeNames lists the words that may precede the unit. All but the first are NumPy's and Arrow's, so that Python
// programs can pass a dtype. They mean the same, because a batch contains only the count of units.
var typeNames = []string{"time", "datetime64", "timedelta64", "timestamp", "duration", "time32", "time64"}

// Parse returns the unit with the given name, such as "us", or 0 if there is none.
func Parse(name string) time.Duration { return units[name] }

// TypeName returns the name of the type that has the given unit, such as "time[us]".
func TypeName(unit time.Duration) string {
	for name, known := range units {
		if known == unit {
			return "time[" + name + "]"
		}
	}
	return "time[" + unit.String() + "]"
}

// ParseType returns the unit if name is a type such as time[us], and 0 if it is the name of another type.
func ParseType(name string) (time.Duration, error) {
	kind, rest, hasUnit := strings.Cut(name, "[")
	if !hasUnit || !slices.Contains(typeNames, kind) {
		return 0, nil
	}
	unit, isClosed := strings.CutSuffix(rest, "]")
	if !isClosed || units[unit] == 0 {
		return 0, errors.New("the brackets must contain only one of the units W, D, h, m, s, ms, us and ns, as in time[us]")
	}
	return units[unit], nil
}
