package csv

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"

	"github.com/shardfeed/shardfeed/internal/base/fault"
)

// options is the parsed form of Options.CSV. Settings that the user omits are detected from the file.
type options struct {
	raw          map[string]string
	separator    byte
	tabsSeparate bool // see dialect
	quoting      quoting
	header       int // the number of rows before the header, or -1 if there is no header
	skipFirst    int
	skipLines    map[int]bool // the 1-based numbers of the lines to skip
	skipFooter   int
	skipSpace    bool
	keepEmpty    bool
	encoding     encoding.Encoding // nil means UTF-8, or UTF-16 with a byte order mark
	notation     notation
	cardNames    []string // see format.Options.Names
}

// isSet reports whether the user specified the setting named key.
func (o *options) isSet(key string) bool {
	_, ok := o.raw[key]
	return ok
}

func parseOptions(given map[string]string) (*options, error) {
	o := &options{raw: given, skipLines: map[int]bool{}}
	for _, key := range slices.Sorted(maps.Keys(given)) {
		if err := o.set(key, given[key]); err != nil {
			return nil, optionErrorf("invalid csv option %s=%q: %w", key, given[key], err)
		}
	}
	if n := &o.notation; n.thousands == "." || n.thousands == "," {
		if n.decimal == n.thousands[0] {
			return nil, optionErrorf("invalid csv option: decimal and thousands must be different characters")
		}
		n.decimal = '.'
		if n.thousands == "." {
			n.decimal = ','
		}
	}
	return o, nil
}

// anyWhitespace is the value of the setting sep that stands for any run of spaces and tabs, as in pandas.
const anyWhitespace = `\s+`

// Agree reports whether stored has each setting in given, with the same meaning. The spelling may differ, as it does
// between Python and the command.
func Agree(given, stored map[string]string) bool {
	for key, value := range given {
		other, ok := stored[key]
		if value != other && !(ok && haveSameMeaning(key, value, other)) {
			return false
		}
	}
	return true
}

func haveSameMeaning(key, a, b string) bool {
	var parsed [2]options
	for i, value := range []string{a, b} {
		o := &parsed[i]
		o.skipLines = map[int]bool{}
		if o.set(key, value) != nil {
			return false
		}
		maps.DeleteFunc(o.skipLines, func(line int, _ bool) bool { return line <= o.skipFirst })
		o.notation.nulls = slices.Compact(slices.Sorted(slices.Values(o.notation.nulls)))
		o.notation.nullNumbers = slices.Compact(slices.Sorted(slices.Values(o.notation.nullNumbers)))
	}
	return reflect.DeepEqual(parsed[0], parsed[1])
}

func (o *options) set(key, value string) (err error) {
	switch key {
	case "sep":
		o.tabsSeparate = value == anyWhitespace
		value = unescapeSetting(strings.ReplaceAll(value, anyWhitespace, " "))
		if value == separatorText(doubleColon) {
			o.separator = doubleColon
			break
		}
		if len(value) != 1 || strings.ContainsAny(value, "\"\r\n\x00") {
			return errors.New(`the separator must be "::" or a single ASCII character other than a double quote, line break or NUL`)
		}
		o.separator = value[0]
	case "decimal":
		if value != "." && value != "," {
			return errors.New("the decimal separator must be a period or a comma")
		}
		o.notation.decimal = value[0]
	case "thousands":
		if utf8.RuneCountInString(value) != 1 || strings.ContainsAny(value, "0123456789+-") {
			return errors.New("the thousands separator must be a single non-numeric character, such as a comma")
		}
		o.notation.thousands = value
	case "na_values":
		if IsDict(value) {
			return errors.New("null values cannot be set by column; pass one list, which applies to all columns")
		}
		items, _ := parseList(value)
		for _, item := range items {
			o.notation.addNull(item)
		}
	case "header":
		o.header = -1
		if !strings.EqualFold(value, "none") {
			o.header, err = parseCount(value)
		}
	case "skiprows":
		items, isList := parseList(value)
		if !isList {
			o.skipFirst, err = parseCount(value)
			break
		}
		for _, item := range items {
			line, err := parseCount(item)
			if err != nil {
				return err
			}
			o.skipLines[line+1] = true
		}
		for o.skipLines[o.skipFirst+1] {
			o.skipFirst++
		}
	case "skipfooter":
		o.skipFooter, err = parseCount(value)
	case "skipinitialspace", "skip_blank_lines":
		on, err := strconv.ParseBool(value)
		if err != nil {
			return errors.New("the option value must be true or false")
		} else if key == "skipinitialspace" {
			o.skipSpace = on
		} else {
			o.keepEmpty = !on
		}
	case "escapechar":
		if value != `\` {
			return errors.New("the escape character must be a backslash")
		}
		o.quoting = backslashQuotes
	case "quoting":
		switch strings.ToLower(value) {
		case "3", "none":
			o.quoting = bareQuotes
		case "0", "1", "minimal":
			o.quoting = max(o.quoting, doubledQuotes)
		default:
			return errors.New("quoting must be minimal or none")
		}
	case "encoding":
		o.encoding, err = lookupEncoding(value)
	default:
		return errors.New("unknown CSV setting; valid settings are sep, header, skiprows, skipfooter, " +
			"skip_blank_lines, skipinitialspace, decimal, thousands, na_values, quoting, escapechar and encoding")
	}
	return err
}

func parseCount(value string) (int, error) {
	n, err := strconv.Atoi(value)
	if err != nil || n < 0 {
		return 0, errors.New("the value must be a non-negative integer")
	}
	return n, nil
}

// pythonEncodings converts Python's encoding names to the WHATWG names that package htmlindex accepts.
var pythonEncodings = strings.NewReplacer("_", "-", "latin-", "latin", "latin_", "latin", "-sig", "", "16-", "16",
	"cp932", "sjis", "cp936", "gbk", "cp949", "euc-kr", "cp950", "big5", "mac_roman", "mac")

func lookupEncoding(name string) (encoding.Encoding, error) {
	name = pythonEncodings.Replace(strings.ToLower(name))
	if name == "utf-8" || name == "utf8" || name == "utf-16" {
		return nil, nil
	}
	e, err := htmlindex.Get(name)
	if err != nil {
		return nil, errors.New("unknown encoding; use an encoding such as cp1252, shift_jis or utf-16le")
	}
	return e, nil
}

// optionErrorf is like fmt.Errorf, but marks the error as one that the user can fix by changing Options.CSV.
func optionErrorf(message string, args ...any) error {
	return fault.Option("Options.CSV", fmt.Errorf(message, args...))
}
