package combinations

import (
	"fmt"
	"regexp"
	"strings"
)

// This file defines how a case ends early: with a panic of a failure, or of a refusal that the manual describes.

type failure struct{ kind, detail string }

type refusal struct{ err error }

func fail(kind, format string, args ...any) { panic(failure{kind, fmt.Sprintf(format, args...)}) }

var digits, names = regexp.MustCompile(`/\S+|[0-9]+`), regexp.MustCompile(`pipeline: ((own)?N:? (and N more: )?)?`)

// errorKind returns the text of err without paths and numbers, so that equal failures can be recognized.
func errorKind(err error) string {
	text, _, _ := strings.Cut(digits.ReplaceAllString(err.Error(), "N"), "\n")
	text = names.ReplaceAllString(text, "")
	return text[:min(len(text), 130)]
}

// documented matches the errors that the manual leads one to expect from some of the generated cases.
var documented = regexp.MustCompile(strings.Join([]string{
	`DropBad is not supported`, `replaces bad rows with other rows, whose results`, `sampling order repeats or omits rows`,
	`may omit the last rows`, `cannot bucket a weighted or mixed dataset by an array`, `cannot split by shard because`,
	`produces an empty split`, `splitting by shard requires at least`, `is not supported for streams`,
	`there are no tokens to pack`, `documents exceed the packed length`, `are bucketed differently`,
	`cannot skip a missing or corrupt file in a bucketed dataset`, `too many bad samples \(the limit is 500`, `would exceed the pool's limit`,
	`cannot change to or from reading only weighted sources`, `cannot split a dataset that repeats rows`, `every epoch would omit the same rows`,
	`no readable samples remain`, `no rows are left to replace them`, `is endless and has no later epochs`, `failed to determine the columns of the dataset: sample`,
}, "|"))

// endIfRefused ends the case if err is not nil. That is a failure unless the manual describes the error.
func endIfRefused(where string, err error) {
	if err != nil && documented.MatchString(err.Error()) {
		panic(refusal{err})
	} else if err != nil {
		fail(where+": "+errorKind(err), "%v", err)
	}
}
