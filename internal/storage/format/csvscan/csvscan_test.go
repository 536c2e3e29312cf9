package csvscan

import (
	"encoding/csv"
	"math"
	"math/big"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

func TestFindMarksLocatesSpecialCharacters(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for range 1000 {
		var block [width]byte
		var want, portable marks
		fields := map[byte]*uint64{';': &want.separator, '"': &want.quote, '\n': &want.newline, '\r': &want.cr, '\\': &want.backslash}
		for i := range block {
			block[i] = ";\"\n\r\\"[random.IntN(5)] ^ 1<<random.IntN(16)
			if field := fields[block[i]]; field != nil {
				*field |= 1 << i
			}
		}
		fast := findMarks(make([]marks, 1), block[:], ';')[0]
		if findPortable(&portable, &block, ';'); fast != want || portable != want {
			t.Fatalf("%q: got %x and %x, want %x", block, fast, portable, want)
		}
	}
}

// TestScan checks that Scanner accepts random rows written by encoding/csv, and finds their row and field boundaries.
func TestScan(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var text strings.Builder
	w := csv.NewWriter(&text)
	var ends []int
	field := func() string {
		return strings.Repeat(string("a,\"\n\\"[random.IntN(5)]), random.IntN(1<<random.IntN(8)))
	}
	for i := range 2000 {
		w.UseCRLF = i%2 == 0
		if err := w.WriteAll([][]string{{field(), strconv.Itoa(i), field()}}); err != nil {
			t.Fatal(err)
		}
		ends = append(ends, text.Len())
	}
	s := Scanner{Separator: ',', Fields: 3, Allowed: ^Syntax(0)}
	if s.Scan([]byte(text.String()), math.MaxInt); len(s.Ends) != len(ends) {
		t.Fatalf("%d rows, want %d", len(s.Ends), len(ends))
	}
	starts := s.Starts(nil)
	for i, end := range ends {
		if got := text.String()[starts[3*i+1] : starts[3*i+2]-1]; s.Ends[i] != end || got != strconv.Itoa(i) {
			t.Fatalf("row %d has %q and ends at %d, want %d", i, got, s.Ends[i], end)
		}
	}
}

// checkNumber parses text with Column.Ints and Column.Floats, with and without SIMD, and compares the results with
// strconv. suffix follows text in the input buffer. It reports whether either portable parser accepted the text.
func checkNumber(t *testing.T, text, suffix string) (accepted bool) {
	if strings.ContainsAny(text, "\"\r") {
		return false
	}
	defer func(had bool) { vector = had }(vector)
	c := Column{[]byte(strings.Repeat("1", 40) + text + suffix + strings.Repeat("1", Window+1)), []uint32{40, uint32(41 + len(text))}, 1}
	for _, vector = range []bool{vector, false} {
		got := make([]uint64, 2)
		isInt, isFloat := c.Ints(got[:1]) == 1, c.Floats(got[1:], '.') == 1
		if want, err := strconv.ParseInt(text, 10, 64); isInt && (err != nil || int64(got[0]) != want) {
			t.Fatalf("vector %v: %q is the integer %d", vector, text, got[0])
		}
		if want, err := strconv.ParseFloat(text, 64); isFloat && (err != nil || got[1] != math.Float64bits(want)) {
			t.Fatalf("vector %v: %q is %v, want %v", vector, text, math.Float64frombits(got[1]), want)
		}
		accepted = isInt || isFloat
	}
	return accepted
}

func TestNumberParsingMatchesStrconv(t *testing.T) {
	random, refused := rand.New(rand.NewPCG(1, 3)), 0
	const rounds = 20_000
	for range rounds {
		x, far := random.NormFloat64()*math.Pow10(random.IntN(20)-6), random.NormFloat64()*math.Pow10(random.IntN(90)-40)
		for _, text := range []string{
			strconv.FormatFloat(x, 'f', -1, 64), strconv.FormatFloat(x, 'f', random.IntN(5), 64),
			strconv.FormatFloat(far, 'e', random.IntN(19), 64), strconv.FormatInt(int64(random.Uint64())>>random.IntN(64), 10),
		} {
			if !checkNumber(t, text, ",12") {
				refused++
			}
		}
		middle := new(big.Float).SetPrec(64).Add(big.NewFloat(far/2), big.NewFloat(math.Nextafter(far, 0)/2))
		checkNumber(t, middle.Text('e', 16+random.IntN(5)), "\n")
	}
	if refused > rounds/50 {
		t.Errorf("%d of %d ordinary numbers were refused", refused, 4*rounds)
	}
}

func FuzzNumbers(f *testing.F) {
	for _, text := range strings.Fields(`- -0 -0.0 1. .1 1e 1e+ 1E-5 1e999 0.99999999999999999 9.007199254740993e15 1e23 9223372036854775808
		0.00012345678901234567 0.18446744073709551617 1844674407.3709551617 0.000000000000000000000000000000000000001`) {
		f.Add(text, ",")
		f.Add(text, "5")
	}
	f.Fuzz(func(t *testing.T, text, behind string) { checkNumber(t, text, behind) })
}
