package operations

import (
	"bytes"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/shardfeed/shardfeed/internal/images/deferred"
	"github.com/shardfeed/shardfeed/internal/images/pixels"
	_ "github.com/shardfeed/shardfeed/internal/testsupport/testenv"
)

// guardSize is the number of guard bytes on each side of an output buffer. Store must not modify them.
const guardSize = 64

// canaryByte fills an output buffer and its guard bytes before Store is called.
const canaryByte = 0xa5

func fillRandomly(r *rand.Rand, data []byte) {
	for i := range data {
		data[i] = byte(r.Uint32())
	}
}

func randomImage(r *rand.Rand, width, height int) *pixels.Image {
	m := new(pixels.Image)
	m.Reset(width, height)
	fillRandomly(r, m.Pix)
	return m
}

// allocGuardedOutput sets result.Output to a buffer of size bytes surrounded by guard bytes, and returns the whole
// allocation. The buffer's capacity includes the trailing guard, because a slice of shared memory can also have spare
// capacity.
func allocGuardedOutput(result *deferred.Result, size int) []byte {
	memory := bytes.Repeat([]byte{canaryByte}, size+2*guardSize)
	result.Output = memory[guardSize : guardSize+size]
	return memory
}

func isUnwritten(memory []byte) bool { return bytes.Count(memory, []byte{canaryByte}) == len(memory) }

// randomView returns a random strided view of m with no output buffer, and the number of values that the buffer must
// hold. The view may slice, flip, repeat and permute the image's dimensions, split them into patches, and leave gaps
// in the output.
func randomView(r *rand.Rand, m *pixels.Image) (result deferred.Result, values int) {
	result = deferred.Result{Form: deferred.Strided, Channels: 1 + 2*r.IntN(2)}
	if r.IntN(5) > 0 {
		result.Table = make([]byte, 256*result.Channels<<r.IntN(4))
		fillRandomly(r, result.Table)
	}
	dimensions := []deferred.Axis{
		{Length: result.Channels, Source: 1},
		{Length: m.Height, Source: 4 * m.Width},
		{Length: m.Width, Source: 4},
	}
	axes := []deferred.Axis{{Length: 1 + r.IntN(2)}}
	for _, d := range dimensions {
		first, step := r.IntN(1+d.Length/2), 1+r.IntN(5)/4
		a := deferred.Axis{Length: 1 + r.IntN(1+(d.Length-1-first)/step), Source: step * d.Source}
		result.Origin += first * d.Source
		if r.IntN(4) == 0 {
			result.Origin += (a.Length - 1) * a.Source
			a.Source = -a.Source
		}
		if patch := 2 + r.IntN(6); a.Length%patch == 0 {
			axes = append(axes, deferred.Axis{Length: a.Length / patch, Source: patch * a.Source})
			a.Length = patch
		}
		axes = append(axes, a)
	}
	axes = slices.DeleteFunc(axes, func(a deferred.Axis) bool { return a.Length == 1 })
	shuffleSometimes := func() {
		if r.IntN(3) == 0 {
			r.Shuffle(len(axes), func(i, k int) { axes[i], axes[k] = axes[k], axes[i] })
		}
	}
	shuffleSometimes()
	values = 1
	for i := range slices.Backward(axes) {
		axes[i].Target = values + r.IntN(5)/4
		values += (axes[i].Length - 1) * axes[i].Target
	}
	shuffleSometimes()
	result.Axes = axes
	return result, values
}

// referenceStore is a reference implementation of Store for strided results that copies one value at a time. It
// returns false if an index is out of bounds for the image, its channels or the output.
func referenceStore(r *deferred.Result, m *pixels.Image) bool {
	steps, size := 1, r.ValueSize()
	for _, a := range r.Axes {
		steps *= a.Length
	}
	for step := range steps {
		source, target := r.Origin, 0
		for _, a := range slices.Backward(r.Axes) {
			source += step % a.Length * a.Source
			target += step % a.Length * a.Target
			step /= a.Length
		}
		if source < 0 || source >= len(m.Pix) || source%4 >= r.Channels || target < 0 || (target+1)*size > len(r.Output) {
			return false
		}
		value := m.Pix[source:][:1]
		if r.Table != nil {
			value = r.Table[(256*(source%4)+int(value[0]))*size:][:size]
		}
		copy(r.Output[target*size:], value)
	}
	return true
}

// checkStore calls Store and returns its error. It fails the test if a successful call disagrees with referenceStore,
// or if a failed call modifies the output.
func checkStore(t *testing.T, result deferred.Result, size int, m *pixels.Image) error {
	t.Helper()
	got, prepared := allocGuardedOutput(&result, size), false
	result.Prepare = func() { prepared = isUnwritten(got) }
	err := Store(&result, m)
	var fault string
	switch want := allocGuardedOutput(&result, size); {
	case err != nil && (prepared || !isUnwritten(got)):
		fault = "memory was touched in spite of an error"
	case err != nil:
	case !prepared:
		fault = "Prepare wasn't called first"
	case !referenceStore(&result, m):
		fault = "the axes leave their memory without an error"
	case !bytes.Equal(got, want):
		fault = "wrong values"
	}
	if fault != "" {
		t.Fatalf("%s: %v with %d channels, origin %d, axes %v, %d bytes in values of %d", fault, m.Size(), result.Channels, result.Origin, result.Axes, size, result.ValueSize())
	}
	return err
}

func TestStoreStrided(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 3000 {
		m := randomImage(r, 1+r.IntN(40), 1+r.IntN(12))
		result, values := randomView(r, m)
		if err := checkStore(t, result, values*result.ValueSize(), m); err != nil {
			t.Fatalf("%v with origin %d and axes %v: %v", m.Size(), result.Origin, result.Axes, err)
		}
	}
}

// TestStoreWithMutatedViews changes the origin, a length or a stride of a valid view at random. Store must either
// reject the mutated view or store it correctly.
func TestStoreWithMutatedViews(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	const cases = 10000
	refused := 0
	for range cases {
		m := randomImage(r, 1+r.IntN(10), 1+r.IntN(4))
		result, values := randomView(r, m)
		numbers := []*int{&result.Origin}
		for i := range result.Axes {
			a := &result.Axes[i]
			numbers = append(numbers, &a.Length, &a.Source, &a.Target)
		}
		n := numbers[r.IntN(len(numbers))]
		changed := []int{*n - 1, *n + 1, *n - 4, *n + 4, *n + 4*m.Width, -*n, 0, *n + 1<<62, math.MinInt, math.MaxInt}
		*n = changed[r.IntN(len(changed))]
		if checkStore(t, result, values*result.ValueSize(), m) != nil {
			refused++
		}
	}
	if refused < cases/2 || refused > cases*9/10 {
		t.Errorf("%d of %d views were refused", refused, cases)
	}
}

func TestStoreRejectsInvalidAxes(t *testing.T) {
	m := randomImage(rand.New(rand.NewPCG(5, 6)), 5, 2)
	for name, c := range map[string]struct {
		origin int
		axes   [][3]int // length, source stride and target stride
		size   int      // output size in bytes, at 2 bytes per value
	}{
		"before the image":          {-4, nil, 2},
		"behind the image":          {40, nil, 2},
		"the fourth channel":        {3, nil, 2},
		"no output":                 {0, nil, 0},
		"half a value":              {0, nil, 3},
		"a longer output":           {0, [][3]int{{5, 4, 1}}, 12},
		"a shorter output":          {0, [][3]int{{5, 4, 2}}, 16},
		"no steps":                  {0, [][3]int{{0, 4, 1}}, 2},
		"one step":                  {0, [][3]int{{1, 4, 1}}, 2},
		"two axes that end behind":  {4, [][3]int{{2, 20, 5}, {5, 4, 1}}, 20},
		"a flip that ends before":   {12, [][3]int{{5, -4, 1}}, 10},
		"into the next pixel":       {2, [][3]int{{2, 2, 1}}, 4},
		"into the previous pixel":   {4, [][3]int{{2, -2, 1}}, 4},
		"a target that goes back":   {0, [][3]int{{2, 20, 9}, {2, 4, -1}}, 18},
		"a target that stays":       {0, [][3]int{{2, 20, 9}, {2, 4, 0}}, 20},
		"more steps than values":    {0, [][3]int{{3, 0, 1}, {3, 4, 1}}, 10},
		"a source that overflows":   {0, [][3]int{{5, 1 << 62, 1}}, 10},
		"a source that underflows":  {0, [][3]int{{5, -1 << 62, 1}}, 10},
		"a target that overflows":   {0, [][3]int{{5, 4, 1<<62 + 1}}, 10},
		"a length without an end":   {0, [][3]int{{math.MaxInt, 0, 1}}, 10},
		"more axes than any tensor": {0, slices.Repeat([][3]int{{2, 0, 1}}, 64), 130},
	} {
		result := deferred.Result{Form: deferred.Strided, Channels: 3, Origin: c.origin, Table: make([]byte, 3*256*2)}
		for _, a := range c.axes {
			result.Axes = append(result.Axes, deferred.Axis{Length: a[0], Source: a[1], Target: a[2]})
		}
		if checkStore(t, result, c.size, m) == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

// TestStorePlanarAndInterleaved checks that the planar and interleaved layouts match the equivalent strided views,
// and that an output buffer of the wrong size is rejected.
func TestStorePlanarAndInterleaved(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	for range 300 {
		m := randomImage(r, 1+r.IntN(40), 1+r.IntN(12))
		result, _ := randomView(r, m)
		n, channels := m.Width*m.Height, result.Channels
		size := n * channels * result.ValueSize()
		result.Origin = 0
		for form, axes := range map[deferred.Form][]deferred.Axis{
			deferred.Planes:      {{Length: channels, Source: 1, Target: n}, {Length: n, Source: 4, Target: 1}},
			deferred.Interleaved: {{Length: channels, Source: 1, Target: 1}, {Length: n, Source: 4, Target: channels}},
		} {
			result.Form = form
			result.Axes = axes
			if err := checkStore(t, result, size, m); err != nil {
				t.Fatal(err)
			}
			if checkStore(t, result, size-1, m) == nil || checkStore(t, result, size+1, m) == nil {
				t.Fatalf("%s: no error for an output of another size", form)
			}
		}
	}
}
