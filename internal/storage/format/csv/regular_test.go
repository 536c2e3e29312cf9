package csv

import (
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/shardfeed/shardfeed/batch"
	"github.com/shardfeed/shardfeed/internal/storage/format"
	"github.com/shardfeed/shardfeed/internal/storage/source"
	"github.com/shardfeed/shardfeed/internal/testsupport/long"
)

// traceCSV reads a CSV file and returns a log for comparison: a summary of each decoded block, followed by either the
// error, or the skipped rows and warnings.
func traceCSV(t *testing.T, set *format.Set, skipBad bool) (trace []string) {
	notes, warnings := collectWarnings()
	var mu sync.Mutex
	var skipped []string
	if skipBad {
		set.Mode.Skip = func(bad *format.RowError) error {
			mu.Lock()
			defer mu.Unlock()
			skipped = append(skipped, bad.Error())
			return nil
		}
	}
	parts, err := Format.Open(t.Context(), notes, set)
	for again := err == nil; again; again = errors.Is(err, format.ErrAgain) {
		trace, skipped = nil, nil
		err = parts[0].Read(t.Context(), notes, func(columns []format.Column) error {
			for _, c := range columns {
				null := make([]byte, c.Rows)
				for i, is := range c.Null {
					if is {
						null[i] = 1
					}
				}
				trace = append(trace, fmt.Sprintln(c.Name, c, c.Rows, c.Fault, crc32.ChecksumIEEE(slices.Concat(c.Data, null, batch.Values("", c.Offsets).Data))))
			}
			return nil
		})
	}
	if slices.Sort(skipped); err != nil {
		return append(trace, err.Error())
	}
	return slices.Concat(trace, skipped, warnings())
}

// compareCSV writes text to the named file, and checks that reading it gives the same results with and without the
// csvscan fast path.
func compareCSV(t *testing.T, name, text, settings string, skipBad bool) {
	defer os.Remove(name) // overwriting an existing file would block on disk I/O
	written := os.WriteFile(name, []byte(text), 0o666)
	files, err := source.List(t.Context(), name)
	if written != nil || err != nil {
		t.Fatalf("WriteFile: %v; List: %v", written, err)
	}
	set := &format.Set{Files: files, Options: format.Options{CSV: map[string]string{}, Types: map[string]string{}}}
	for _, setting := range strings.Fields(settings) {
		if key, value, _ := strings.Cut(setting, "="); slices.Contains(fieldTypeNames, value) {
			set.Types[key] = value
		} else {
			set.CSV[key] = value
		}
	}
	got := traceCSV(t, set, skipBad)
	useScanner = false
	defer func() { useScanner = true }()
	if want := traceCSV(t, set, skipBad); !slices.Equal(got, want) {
		t.Fatalf("%.2000q %s %v:\ngot  %q\nwant %q", text, settings, skipBad, got, want)
	}
}

// randomCSV returns about size bytes of random CSV, and random reader settings. After the first cleanBytes bytes, it
// occasionally inserts unusual or malformed fields.
func randomCSV(seed uint64, cleanBytes, size int) (text, settings string) {
	random := rand.New(rand.NewPCG(seed, 1))
	pick := func(list string) string {
		all := strings.Split(list, "|")
		return all[random.IntN(len(all))]
	}
	kinds := []string{
		`0|7|-12|123456789|-9223372036854775807`, `1||NA|"5"|-0`, `0.5|-0.0|3|1e-7|-2.5E+12|0.30000000000000004|"2.5"|`, `"1,5"|"-0,25"|2`, `1e3|5`,
		`True|false|`, `"` + strings.Repeat("a", 63) + `""b"|` + strings.Repeat("c", 130) + `|"` + strings.Repeat(`d""`, 30) + `"`, `a|é|"b,c"|""|`, `"a""b"|"x` + "\n" + `y"|z|""""`, `"a\"b"|"c"|"\\"`, `"q"|"r"|""`, `|||||||||||||||||||||1`, ``,
	}
	const odd = `007|1.|+1| 7 |1.5|2,5|9007199254740993|18446744073709551615|1e999|x|5"|"a"b|"a" | "a"|"|"a""b"|"a\"b"|total|` + "\xff|\r|\"a\"\r|\n|\"a\nb\"|"
	separator, end := pick(",|,|,|;|\t| |, | , "), pick("\n|\n|\r\n")
	columns, row := make([]string, 1+random.IntN(5)), []string{}
	for i := range columns {
		columns[i], row = kinds[random.IntN(len(kinds))], append(row, pick(fmt.Sprintf(`c%d|c%[1]d|"c%[1]d"|"c%[1]d"|`, i)))
	}
	var all strings.Builder
	for rare := 10 << random.IntN(8); all.Len() < size; {
		all.WriteString(strings.Join(row, separator) + end)
		for i, kind := range columns {
			if row[i] = pick(kind); all.Len() > cleanBytes && random.IntN(rare) == 0 {
				row[i] = pick(odd)
			}
		}
	}
	return all.String()[:all.Len()-random.IntN(2)], pick(`||||||c0=int64|c0=float64|na_values=7|decimal=,|thousands=,|quoting=none|skipfooter=1|skip_blank_lines=false`)
}

func TestCSVFastPathMatchesRowByRowParser(t *testing.T) {
	name := filepath.Join(t.TempDir(), "a.csv")
	for seed := range long.Pick[uint64](t, 150, 50) {
		clean, size := 100, 1500
		if seed == 0 { // several segments, with type changes after the first MiB
			clean, size = format.BlockBytes+1000, format.BlockBytes+9000
		} else if seed%20 == 0 { // the quoting style changes after the sampled start of the file
			clean, size = 66_000, 70_000
		}
		text, settings := randomCSV(seed, clean, size)
		compareCSV(t, name, text, settings, seed%7 != 1)
	}
}

// FuzzCSVRuns checks that the csvscan fast path gives the same results as the row-by-row parser.
func FuzzCSVRuns(f *testing.F) {
	for i, c := range csvCases {
		f.Add(c.text, c.settings, i%2 == 0)
	}
	for seed := range uint64(30) {
		text, settings := randomCSV(seed, 50, 200)
		f.Add(text, settings, true)
	}
	name := filepath.Join(f.TempDir(), "a.csv")
	f.Fuzz(func(t *testing.T, text, settings string, skipBad bool) { compareCSV(t, name, text, settings, skipBad) })
}

func TestParseBool(t *testing.T) {
	words := map[string]uint64{"true": 1, "True": 1, "TRUE": 1, "false": 0, "False": 0, "FALSE": 0}
	for word := range words {
		for bit := range 8 * len(word) {
			flipped := []byte(word)
			flipped[bit/8] ^= 1 << (bit % 8)
			for _, text := range []string{word, word + "e", word[:bit/8], string(flipped)} {
				want, is := words[text]
				if got, ok := parseBool([]byte(text)); got != want || ok != is {
					t.Errorf("parseBool(%q) = %d, %v, want %d, %v", text, got, ok, want, is)
				}
			}
		}
	}
}
