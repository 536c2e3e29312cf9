package format

import (
	"strconv"
	"strings"

	"github.com/shardfeed/shardfeed/internal/base/lazy"
	"github.com/shardfeed/shardfeed/internal/storage/source"
)

// partitionValues summarizes the non-null values of a Hive partition column.
type partitionValues struct {
	hasInteger, hasAmbiguousNull, hasOtherText bool
	hasLeadingZero                             bool
	maxDigits                                  int
}

func summarizePartitions(files []source.File) map[string]partitionValues {
	all := map[string]partitionValues{}
	for _, f := range files {
		for _, p := range parsePartitions(f) {
			v := all[p.column]
			switch _, err := strconv.ParseInt(p.value, 10, 64); {
			case err == nil:
				v.hasInteger = true
				v.hasLeadingZero = v.hasLeadingZero || len(p.value) > 1 && p.value[0] == '0'
				v.maxDigits = max(v.maxDigits, len(strings.TrimLeft(p.value, "+-")))
			case p.mayBeNull:
				v.hasAmbiguousNull = true
			case p.value != hiveNull:
				v.hasOtherText = true
			}
			all[p.column] = v
		}
	}
	return all
}

// dayOfYearName matches the names of partitions that count days with three digits, as in doy=032.
var dayOfYearName = lazy.Regexp(`(?i)^(doy|[jy]?day|day_?of_?year|julian(_?day)?)$`)

// arePaddedIDs reports whether the values of the column are identifiers such as 02134, which must keep their leading
// zeros. Integers of at most two digits are not, because months, days and hours are written that way.
func (v partitionValues) arePaddedIDs(column string) bool {
	isDayOfYear := v.maxDigits == 3 && dayOfYearName().MatchString(column)
	return v.hasLeadingZero && v.maxDigits > 2 && !isDayOfYear
}

// ChoosePartitionTypes returns Options.PartitionTypes for files. inAllSplits also has the files of the other splits.
// declared holds the types that the log of a table or the user declares, with the names that Options.Types uses.
func ChoosePartitionTypes(files, inAllSplits []source.File, declared map[string]string) map[string]string {
	types, everywhere := map[string]string{}, summarizePartitions(inAllSplits)
	for column, v := range summarizePartitions(files) {
		typ := declared[column]
		if typ == "" && everywhere[column].arePaddedIDs(column) {
			typ = "string"
		}
		switch {
		case typ == "bool" || typ == "float64":
			types[column] = typ
		case v.hasOtherText || !v.hasInteger: // the names alone give the right type
		case typ == "string" && !v.hasAmbiguousNull:
			types[column] = typ
		case typ != "string" && v.hasAmbiguousNull:
			types[column] = "int64"
		}
	}
	return types
}
